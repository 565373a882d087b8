// The advice on hiding and extracting a file. It names no command and no method, because its reader
// may have only a phone. `reader.py` puts this module and `format.js` into the reader too, so neither
// may import anything else.

import { bytes } from "./format.js";

export const SEND_AS_FILE = "Send the image as a file. A messenger recompresses photos, which destroys the secret.";
export const SEND_AGAIN = "Ask the sender to send it again as a file, or inside a ZIP file.";
/** The label of the button that follows the advice of `tooSmallAdvice`. */
export const USE_PNG = "Hide it in a PNG";

/** Spaces, and the invisible characters that come with a copied text. */
const BLANK_END = /^[\s\u200b\u200e\u200f]|[\s\u200b\u200e\u200f]$/;

/** Returns why a receiver could not type this new passphrase, or null. */
export function passphraseProblem(passphrase) {
  return BLANK_END.test(passphrase) ? "The passphrase begins or ends with a space, which the receiver would not see. Remove that space." : null;
}

/** Returns the name of a stego image. That of its cover may have a date, a place or a person. */
export const resultName = (format) => (format === "jpeg" ? "image.jpg" : "image.png");

/** Returns the least detectable method and bits with which a PNG holds the secret, if there are any. */
export const pngThatFits = ({ fits }) => fits?.find(({ method }) => method !== "jpeg");

/**
 * Says what to do about a secret that does not fit.
 *
 * @param {object} problem the fields of the API's error `cover_too_small`. `available_bytes` is
 *   missing if only the photo's lack of texture is to blame.
 */
export function tooSmallAdvice(problem, isForMessenger) {
  const needed = problem.needed_bytes ?? null;
  const available = problem.available_bytes ?? null;
  const asFile = "Choose “No, I send it as a file”";
  if (available === null) return `This secret would not survive a messenger in this photo. ${asFile}, shorten the secret, or use a larger photo with more detail.`;
  const excess = `The secret is ${bytes(needed - available)} too large`;
  if (isForMessenger) return `${excess}: through a messenger, this photo carries only ${bytes(available)}. ${asFile}, or shorten the secret.`;
  const holds = `${excess}: this photo holds ${bytes(available)}.`;
  if (!pngThatFits(problem)) return `${holds} Choose a photo with more pixels, or split the file.`;
  return `${holds} With stronger changes, a PNG of it holds the secret, but an analysis would then easily show that it hides something.`;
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
