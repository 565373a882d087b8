// The Embed view: embeds a file in a cover image. Shows the capacity before the upload, and the
// stego image, the cover and their differences afterwards. Start at `embed`.

import { requestJson, request, newId, warningNotes } from "./api.js";
import { byId, code, facts, h, note, prose, setText } from "./dom.js";
import { DropZone } from "./drop.js";
import { downloadLink, drawChanges, fromBase64, showBlob, showImage } from "./image.js";
import { Outcome, onSubmit, resultHead } from "./outcome.js";
import { onShown } from "./router.js";
import { ONLY_FILE, SEND_AS_ZIP, USE_PNG, chosenSecret, guardUnsavedWork, neededBytes, passphraseProblem, plainWarning, resultName, tooSmallAdvice, withPlainSizes } from "./secrets.js";
import { baseUrl } from "./streams.js";
import { bytes, number, plural } from "./format.js";

/** Every eighth of the node's 50 built-in images is offered. */
const BUILT_IN_INDEXES = [0, 8, 16, 24, 32, 40];
// A generated passphrase has 72 bits: 6 in each syllable.
const CONSONANTS = "bdfghjkmnprstvwz";
const VOWELS = "aiou";
const SYLLABLES_PER_WORD = 3;
const WORDS = 4;

const form = byId("embed-form");
const outcome = new Outcome(byId("embed-outcome"), { form });
const capacityOutcome = new Outcome(byId("capacity-text"));
const typed = byId("embed-text");
const secretZone = new DropZone(byId("embed-secret"));
const cover = new DropZone(byId("embed-cover"));

/** Promises of the capacity of the user's cover, by whether it was tested for a messenger. */
const coverCapacities = new Map();
/** Promises of the default cover's capacity, by the query that asks for it. */
const defaultCapacities = new Map();
// The idempotency key, so that a retry after a lost response cannot create a second record. It is
// renewed when the form changes, and after a success.
let embedId = newId();

const secret = () => chosenSecret(secretZone.file, typed.value);
const isEncrypted = () => form.elements.passphrase.value !== "";
const isRobust = () => form.elements.robust.value === "true";

/** Returns the `method` and the `bits` that the user has chosen, if any. A robust secret has its own. */
function chosenMethod() {
  const [method, bits] = isRobust() ? [] : form.elements.method.value.split(":");
  return { method, bits };
}

/** Adapts the form to the answer about a messenger. */
function showRobustness() {
  form.elements.method.disabled = isRobust();
  setText(byId("embed-pass-note"), isRobust() ? "needed for a messenger" : "without one, anybody can extract the secret");
}

// ---- Capacity ----

function defaultCapacity() {
  const query = isRobust() ? "robust=true" : "encrypted=true";
  if (!defaultCapacities.has(query)) {
    defaultCapacities.set(query, requestJson(`/api/v1/capacity?${query}`));
    defaultCapacities.get(query).catch((error) => error.isTransient && defaultCapacities.delete(query));
  }
  return defaultCapacities.get(query);
}

/**
 * Returns the capacity of the present cover with each method. Uploads a cover only once for each
 * answer about a messenger, unless the node is away or busy. The sizes leave room for a passphrase,
 * which the user may add later.
 */
function capacityOfCover() {
  if (!cover.file) return defaultCapacity();
  const robust = isRobust();
  if (coverCapacities.has(robust)) return coverCapacities.get(robust);
  const body = new FormData();
  body.set("cover", cover.file);
  body.set("encrypted", "true");
  if (robust) body.set("robust", "true");
  const capacity = requestJson("/api/v1/capacity", { method: "POST", body });
  capacity.catch((error) => {
    if (error.isTransient && coverCapacities.get(robust) === capacity) coverCapacities.delete(robust);
  });
  coverCapacities.set(robust, capacity);
  return capacity;
}

/** Returns a sentence on how much is hard to detect. */
function risk({ invisible_bytes, safe_bytes, no_safe_size }) {
  if (invisible_bytes !== undefined) return `Above ${bytes(invisible_bytes)}, the changes may be visible. An analysis can detect a secret of any size, and cropping destroys the secret.`;
  if (no_safe_size) return `No size is safe from detection: ${no_safe_size}.`;
  if (!safe_bytes) return "";
  return `Up to ${bytes(safe_bytes)} are hard to detect${isEncrypted() ? "" : ", if you set a passphrase"}.`;
}

async function describeCapacity(capacity) {
  // Only a secret with a passphrase gains from the method `adaptive`.
  const automatic = capacity.method === "adaptive" && !isEncrypted() ? "lsb" : capacity.method;
  const choice = chosenMethod();
  const method = choice.method || automatic;
  const robust = isRobust();
  const chosen = robust ? capacity.robust : capacity.methods.find((one) => one.method === method && one.bits === Number(choice.bits ?? 1));
  if (!chosen) return note("warn", `The method ${method} cannot use this cover.`);
  const holds = bytes(chosen.capacity_bytes);
  const present = secret();
  if (!present) return h("p", {}, `The cover holds ${holds}. ${risk(chosen)}`);
  const size = present.file.size <= chosen.capacity_bytes ? present.file.size : await neededBytes(present.file);
  if (size <= chosen.capacity_bytes) return h("p", {}, `The secret takes ${bytes(size)} of ${holds}. ${risk(chosen)}`);
  if (!cover.file && !robust) return h("p", {}, `The secret takes ${bytes(size)}, so the node will change each pixel more, or it will choose a larger default cover.`);
  const asPng = capacity.methods.find((one) => one.method === "lsb");
  const fallsBack = !robust && method === "jpeg" && !choice.method && !isEncrypted() && size <= asPng?.capacity_bytes;
  if (fallsBack) return note("warn", `The secret takes ${bytes(size)}, but as a JPEG this cover holds only ${holds}. So the result will probably be a PNG.`);
  const { advice, png } = await tooSmallAdvice(present, { ...chosen, methods: capacity.methods }, robust);
  return note("warn", advice, png ? " Press Embed to get that choice." : "");
}

function showCapacity() {
  capacityOutcome.run("use this cover", async ({ show }) => show(await describeCapacity(await capacityOfCover())));
}

// ---- Built-in covers and the passphrase ----

async function offerBuiltInCover(index) {
  const blob = await (await request(`/api/dataset/${index}`)).blob();
  const file = new File([blob], `built-in-${index}.${blob.type.replace("image/", "")}`, { type: blob.type });
  return h("button", { type: "button", class: "thumb", click: () => cover.set([file]) }, showBlob(h("img", { alt: `Built-in image ${index}` }), blob));
}

/** Fills in a random passphrase of the same form as the command's, and shows it. */
function generatePassphrase() {
  const syllable = (byte) => CONSONANTS[byte % CONSONANTS.length] + VOWELS[Math.floor(byte / CONSONANTS.length) % VOWELS.length];
  const word = () => Array.from(crypto.getRandomValues(new Uint8Array(SYLLABLES_PER_WORD)), syllable).join("");
  const input = form.elements.passphrase;
  input.value = Array.from({ length: WORDS }, word).join(" ");
  if (input.type === "password") form.querySelector("button.reveal").click();
}

function replacePassphrase() {
  generatePassphrase();
  form.elements.passphrase.dispatchEvent(new Event("input", { bubbles: true }));
  form.elements.passphrase.select();
}

// ---- Sending, and the result ----

function send(body, signal) {
  const post = () => requestJson("/api/v1/embed", { method: "POST", body, signal, headers: { "Idempotency-Key": embedId } });
  return post().catch((error) => {
    // The node cannot repeat the image whose response was lost.
    if (error.code !== "idempotency_conflict") throw error;
    embedId = newId();
    return post();
  });
}

/** Returns the advice on a secret that does not fit, with a button if a PNG would hold it. */
async function tooSmall({ available_bytes, fits }) {
  const { robust, methods } = await capacityOfCover();
  // For a messenger, the error has only a bound from the cover's size. A default cover grows.
  const capacity = isRobust() ? robust : { capacity_bytes: available_bytes, methods: cover.file ? methods : fits };
  const { advice, png } = await tooSmallAdvice(secret(), capacity, isRobust());
  const usePng = () => {
    embedId = newId();
    submit({ method: png.method, bits: png.bits });
  };
  return [note("bad", h("strong", {}, "Could not embed the file. "), advice), png && h("button", { type: "button", id: "embed-use-png", class: "primary", click: usePng }, USE_PNG)];
}

async function embed({ signal, progress, show }, method) {
  progress("Embedding the file…");
  const body = new FormData();
  const fields = { file: secret().file, cover: cover.file, passphrase: form.elements.passphrase.value, metadata: form.elements.metadata.value, changes: "true", ...method, robust: form.elements.robust.value };
  for (const [name, value] of Object.entries(fields)) if (value) body.set(name, value);
  let response;
  try {
    response = await send(body, signal);
  } catch (error) {
    if (error.code !== "cover_too_small") throw withPlainSizes(error);
    show(...(await tooSmall(error.details)));
    capacityOutcome.clear();
    // On a phone, the advice is below the form.
    return outcome.element.lastChild.scrollIntoView({ block: "nearest" });
  }
  signal.throwIfAborted();
  embedId = newId();
  const stego = fromBase64(response.stego_image_b64, `image/${response.format}`);
  const name = resultName(response.format);
  const reader = h("a", { href: `${baseUrl(response.node)}/page/stegcluster-reader.html`, download: true, target: "_blank" }, "download the reader");
  const comparison = h("div", { class: "images" }, figure(showBlob(h("img", { alt: "" }), stego), "With the secret"));
  show(
    resultHead("Embedded", downloadLink("embed-download", "Download the image", stego, name)),
    passphraseNote(fields.passphrase),
    response.robust ? null : h("p", { id: "embed-advice", class: "note" }, SEND_AS_ZIP),
    h("p", { class: "note if-reader unless-gone" }, "The receiver needs only a browser: ", reader, ", and send it along. For an iPhone, put it on a web server, and send the link."),
    ...warningNotes(response.warnings.map(plainWarning)),
    comparison,
    details(response),
  );
  const figures = await compare(cover.file, stego, response, signal).catch((error) => [h("p", { class: "quiet note" }, ...prose(`No comparison: ${error.message}.`))]);
  comparison.append(...figures);
}

/** Repeats a passphrase that the form shows, because the user may not have noticed it there. */
function passphraseNote(passphrase) {
  if (!passphrase || form.elements.passphrase.type === "password") return null;
  return h("p", { id: "embed-passphrase", class: "note" }, "The receiver needs the passphrase ", h("strong", {}, passphrase), ". Nobody stores it, so write it down, and send it another way than the image.");
}

const figure = (picture, caption) => h("figure", {}, h("div", { class: "frame" }, picture), h("figcaption", {}, caption));

function details({ record, request_id, node, robust, method, cover_info, secret_size_bytes, payload_size_bytes, sha256 }) {
  const bits = method === "lsb" ? `, ${plural(cover_info.lsb_per_channel, "bit")} per sample` : "";
  return facts([
    ["Record", record ? code(request_id) : "none"],
    ["Created by", node],
    ["Method", robust ? "for a messenger" : method + bits],
    ["Secret", robust ? bytes(secret_size_bytes) : `${bytes(secret_size_bytes)} of ${bytes(cover_info.capacity_bytes)}`],
    ["Image", `${cover_info.width} × ${cover_info.height}, ${bytes(payload_size_bytes)}`],
    ["SHA-256", code(sha256, 16)],
  ]);
}

/**
 * Returns figures of the changes, and of `original` if the user has chosen one. The node compares
 * the images, because browsers decode JPEG files slightly differently.
 */
async function compare(original, stego, { changes: found, cover_info }, signal) {
  if (!found) throw new Error("the node has not compared the images. They may differ in size, or be too large");
  const { width, height } = cover_info;
  const canvas = h("canvas", { id: "shown-difference", role: "img", "aria-label": "Pixels that were changed, made bright" });
  const changed = await drawChanges(canvas, fromBase64(found.map_b64, "image/png"), stego);
  signal.throwIfAborted();
  const psnr = found.psnr_db === null ? "" : ` PSNR: ${found.psnr_db.toFixed(1)} dB`;
  const changes = figure(canvas, `${number(changed)} of ${number(width * height)} pixels changed, shown bright.${psnr}`);
  if (!original) return [changes];
  const before = figure(h("img", { id: "shown-before", alt: "" }), "The original");
  showImage(before.querySelector("img"), original, (isShown) => isShown || setText(before.firstChild, "This browser cannot show it."));
  return [before, changes];
}

/** `method` has the `method` and the `bits` for this one embed. */
function submit(method = chosenMethod()) {
  const problem = passphraseProblem(form.elements.passphrase.value);
  if (!secret()) outcome.reject("Choose a file or type a message first.", form.elements.file);
  else if (isRobust() && !isEncrypted()) outcome.reject("A secret for a messenger needs a passphrase. Type one, or press Generate.", form.elements.passphrase);
  else if (problem) outcome.reject(problem, form.elements.passphrase);
  else outcome.run("embed the file", (attempt) => embed(attempt, method));
}

export function startEmbed() {
  onSubmit(form, submit);
  guardUnsavedWork(typed, "embed-download", secret);
  // Whoever types wants to hide the message.
  typed.addEventListener("input", () => {
    if (secretZone.file) secretZone.set([]);
  });
  setText(byId("embed-only-file"), ONLY_FILE);
  cover.input.addEventListener("input", () => coverCapacities.clear());
  form.addEventListener("input", () => {
    embedId = newId();
    byId("embed-only-file").hidden = !(secretZone.file && typed.value);
    showRobustness();
    showCapacity();
  });
  onShown("embed", showCapacity);
  // A browser may restore the answer after a reload.
  onShown("embed", showRobustness);
  generatePassphrase();
  byId("embed-generate").addEventListener("click", replacePassphrase);
  const builtIn = new Outcome(byId("built-in"));
  form.querySelector("details").addEventListener("toggle", ({ target }) => {
    if (target.open) builtIn.run("load the built-in images", async ({ show }) => show(...(await Promise.all(BUILT_IN_INDEXES.map(offerBuiltInCover)))));
  });
}
