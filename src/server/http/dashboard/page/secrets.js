// The advice on hiding and extracting a file. It names no command and no method, because its reader
// may have only a phone. `reader.py` puts this module and `format.js` into the reader too, so neither
// may import anything else.

import { bytes, plural } from "./format.js";

export const SEND_AS_ZIP = "Put the image into a ZIP file, and send that. A messenger may recompress even an image that you send as a file, which destroys the secret.";
export const SEND_AGAIN = "Ask the sender to send it again, inside a ZIP file.";
export const ONLY_FILE = "Only the file will be hidden, not your message. To hide the message instead, remove the file.";
/** The label of the button that follows the advice of `tooSmallAdvice`. */
export const USE_PNG = "Hide it in a PNG";

/** From `stego/limits.rs`. */
const SECRET_BYTES_MAX = 64 * 1024 * 1024;
/** The browser's deflate may compress a little better than ours. */
const DEFLATE_MARGIN = 1.02;
/** A cut aims at this part of the capacity, because the user may cut elsewhere than at the end. */
const CUT_AIM = 0.97;
const QUOTED_CHARS = 30;

/** Spaces, and the invisible characters that come with a copied text. */
const BLANK_END = /^[\s\u200b\u200e\u200f]|[\s\u200b\u200e\u200f]$/;

/** Returns why a receiver could not type this new passphrase, or null. */
export function passphraseProblem(passphrase) {
  return BLANK_END.test(passphrase) ? "The passphrase begins or ends with a space, which the receiver would not see. Remove that space." : null;
}

/** Returns the name of a stego image. That of its cover may have a date, a place or a person. */
export const resultName = (format) => (format === "jpeg" ? "image.jpg" : "image.png");

/**
 * Returns the secret of a form as `{file, isTyped}`, or null. A chosen `file` counts before the
 * typed `text`, which stays in the form.
 */
export function chosenSecret(file, text) {
  if (file) return { file, isTyped: false };
  return text ? { file: new File([text], "message.txt"), isTyped: true } : null;
}

/**
 * Lets the browser ask before it leaves a page that has an unsaved image, or a message that is in no
 * saved image. `linkId` names the link that saves the image, and `secret` returns `chosenSecret`.
 */
export function guardUnsavedWork(textarea, linkId, secret) {
  let savedUrl = null;
  let savedText = "";
  addEventListener("click", ({ target }) => {
    if (target.id !== linkId) return;
    savedUrl = target.href;
    if (secret().isTyped) savedText = textarea.value;
  });
  addEventListener("beforeunload", (event) => {
    const url = document.getElementById(linkId)?.href;
    if ((url && url !== savedUrl) || (textarea.value && textarea.value !== savedText)) event.preventDefault();
  });
}

const compressedSizes = new WeakMap();

/** Returns how much of a cover's capacity `blob` takes at most. An embed compresses the secret. */
export async function neededBytes(blob) {
  if (blob.size > SECRET_BYTES_MAX) return blob.size;
  if (!compressedSizes.has(blob)) {
    const compressed = new Response(blob.stream().pipeThrough(new CompressionStream("deflate"))).arrayBuffer();
    // The embed reports a file that cannot be read.
    compressedSizes.set(blob, compressed.then(({ byteLength }) => byteLength, () => blob.size));
  }
  return Math.min(blob.size, Math.ceil((await compressedSizes.get(blob)) * DEFLATE_MARGIN));
}

/**
 * Returns the length of a beginning of `file` that fits into `available` bytes. It is found by
 * trial, because a cut of 100 bytes from a text saves only about 40 after compression.
 */
async function fittingBytes(file, available) {
  let kept = file;
  for (;;) {
    const needed = await neededBytes(kept);
    if (needed <= available) return kept.size;
    kept = file.slice(0, Math.max(available, Math.floor((kept.size * available * CUT_AIM) / needed)));
  }
}

/** Says how much must be cut from a secret so that it fits. `holds` names the capacity. */
async function excessText({ file, isTyped }, available, holds) {
  const keptBytes = await fittingBytes(file, available);
  const excess = file.size - keptBytes;
  // Only an embed shows for certain that a secret survives a messenger.
  if (excess === 0) return "This photo cannot carry this secret. Shorten it, or use a larger photo with more detail.";
  // `bytes` may round down by half a percent.
  if (!isTyped || available === 0) return `The secret is ${bytes(excess < 1024 ? excess : excess * 1.005)} too large: ${holds}.`;
  // As a stream, the decoder omits an incomplete last character.
  const kept = [...new TextDecoder().decode(await file.slice(0, keptBytes).arrayBuffer(), { stream: true })];
  const cut = [...(await file.text())].length - kept.length;
  return `The message is ${plural(cut, "character")} too long for this photo. It fits up to “…${kept.slice(-QUOTED_CHARS).join("")}”.`;
}

/**
 * Says what to do about a secret that does not fit. Returns the `advice`, and as `png` the least
 * detectable method and bits with which a PNG holds the secret, if there are any.
 *
 * @param {object} capacity `capacity_bytes` is what the photo holds as the user has chosen, and
 *   `methods` is the list of the API's capacity.
 */
export async function tooSmallAdvice(secret, { capacity_bytes, methods }, isForMessenger) {
  if (secret.file.size > SECRET_BYTES_MAX) return { advice: `No image holds more than ${bytes(SECRET_BYTES_MAX)}. Split the file.` };
  const asFile = "choose “No, I send it in a ZIP file”";
  if (isForMessenger && capacity_bytes === 0) return { advice: `This photo is too small or too plain for a messenger. Use a larger one with more detail, or ${asFile}.` };
  const holds = `${isForMessenger ? "through a messenger, this photo carries only" : "this photo holds"} ${bytes(capacity_bytes)}`;
  const excess = await excessText(secret, capacity_bytes, holds);
  if (isForMessenger) return { advice: `${excess} Cut the rest, or ${asFile}.` };
  const needed = await neededBytes(secret.file);
  const larger = methods.filter((one) => one.method !== "jpeg" && one.capacity_bytes > capacity_bytes);
  const png = larger.find((one) => one.capacity_bytes >= needed);
  if (png) return { png, advice: `${excess} With stronger changes, a PNG of it holds the secret, or up to ${bytes(png.capacity_bytes)}. But an analysis would then easily show that it hides something.` };
  const asPng = larger.length ? ` Even with the strongest changes, a PNG of it holds only ${bytes(larger.at(-1).capacity_bytes)}.` : "";
  return { advice: `${excess}${asPng} Choose a photo with more pixels, or split the secret.` };
}

/** Says what to do about an image in which nothing was found. */
export function notFoundAdvice(hasPassphrase) {
  if (!hasPassphrase) return `Enter the passphrase that the sender gave you.\nIf there is none, the image may have been changed on its way. ${SEND_AGAIN}`;
  return `This passphrase opens nothing in this image. Check it, or leave it empty if the sender used none.\nIf it is right, the image may have been changed on its way. ${SEND_AGAIN}`;
}

/** Says how to get the secret if `file` is a ZIP or a PDF file. Returns null for any other file. */
export async function wrappedImageAdvice(file) {
  const start = await file.slice(0, 4).text().catch(() => "");
  if (start.startsWith("PK")) return "This is a ZIP file. Unpack it, and choose the image that is in it.";
  if (start === "%PDF") return `This is a PDF, and a picture of its page would not have the secret. Only the image file itself has it. ${SEND_AGAIN}`;
  return null;
}

/** Returns a node's text, with sizes that are easy to read. */
const plainSizes = (text) => text.replace(/\b(\d{4,}) bytes/g, (_, count) => bytes(Number(count)));

/** Returns a warning about an embed, with sizes that are easy to read. */
export function plainWarning(warning) {
  const isAboveSafeSize = warning.code === "above_safe_size";
  return { ...warning, message: isAboveSafeSize ? "the secret is large for this photo, so an analysis may show that the image hides something" : plainSizes(warning.message) };
}

/** Like `plainWarning`, for an error of a request. */
export const withPlainSizes = (error) => (error.node ? Object.assign(error, { message: plainSizes(error.message) }) : error);
