// The reader's page: takes the files and the passphrase, lets a worker hide or extract, and shows the
// result. `reader.py` puts the imported modules in front of this one.

import { bytes, sentence } from "../../server/http/dashboard/page/format.js";
import { ONLY_FILE, SEND_AGAIN, SEND_AS_ZIP, USE_PNG, chosenSecret, guardUnsavedWork, neededBytes, notFoundAdvice, passphraseProblem, plainWarning, resultName, tooSmallAdvice, wrappedImageAdvice } from "../../server/http/dashboard/page/secrets.js";
import { program, run } from "./program.js";

const TEXT_SHOWN_BYTES_MAX = 65_536;
/** The numbers of random bytes that `../main.rs` takes. */
const PASSPHRASE_RANDOM_BYTES = 12;
const SEED_BYTES = 32;
const TYPING_PAUSE_MS = 250;
const NO_PASSPHRASE = "No passphrase protected this file, so anybody could have embedded it.";
const PASTE_ADVICE = "Pasting often changes an image. Save it as a file, and choose that.";
const WEAK_KEY = "An old version of the program hid this file, and protected it less well. Tell the sender.";
const SEND_AS_PHOTO = "You can send the image as a photo, but do not crop it or write on it. Send it to yourself first, to test your messenger.";
const TOO_OLD = `This browser is too old for this page, or it blocks WebAssembly. The page needs ${document.getElementById("oldest").textContent}.`;
const NO_SAFE_SIZE = "An analysis of this image can show that it hides something, but cannot read it. A small secret in an unedited JPEG from your camera is harder to notice.";

/**
 * The messages for the failures. The user may be on a phone, so none advises a command. FORMAT
 * stands for the name of the file's format.
 */
const FAILURES = {
  fileGone: "The file cannot be read. Choose it again.",
  stopped: "This browser stopped, perhaps for lack of memory. Close other tabs, or try another browser or device.",
};
const EXTRACT_FAILURES = {
  ...FAILURES,
  unreadable: "This file is not an image. Ask the sender for the JPEG or PNG that they made.",
  unsupported: "This browser cannot open this FORMAT file. Ask the sender for the JPEG or PNG that they made, inside a ZIP file.",
  corrupt: `This image is incomplete or damaged. ${SEND_AGAIN}`,
  tooLarge: "This image is too large to open. Ask the sender to use a smaller one.",
  newer: "A newer version of the program made this image. Ask the sender for a new copy of this page.",
  bomb: "The hidden file would be far too large. Do not trust this image.",
  keyLength: "The key file is empty or too large. Choose the one that the sender gave you.",
};
const EMBED_FAILURES = {
  ...FAILURES,
  unreadable: "This file is not a photo. Choose a JPEG or a PNG.",
  unsupported: "This browser cannot open this FORMAT file. Choose a JPEG or a PNG. On a phone, open the file, take a screenshot of it, and choose that. Or set the camera to JPEG, and take a new photo.",
  corrupt: "This photo is incomplete or damaged. Choose another one.",
  tooLarge: "This photo is too large. Choose a smaller one.",
  guessable: "This passphrase is too easy to guess for an image that goes through a messenger. Press Generate, or type five random words.",
  hasSecret: "This photo already hides a message with this passphrase, and the receiver could get that one instead of yours. Choose another photo.",
  keyLength: "The passphrase is too long. Press Generate.",
};

const byId = (id) => document.getElementById(id);
const passphrase = byId("passphrase");
const keyFile = byId("key-file");
const message = byId("message");
const newPassphrase = byId("new-passphrase");
const SECRET_HINT = byId("secret-name").textContent;

/** The image to extract from, as `{ file, isPasted }`, or null. */
let image = null;
/** The photo to hide in, or null. */
let cover = null;
/** The chosen file to hide, or null. */
let secretFile = null;
/** The program's response on what the photo holds on the chosen route, or null until it is known. */
let capacity = null;
/** True once the form that hides a file has its first passphrase. */
let isReady = false;
/** Aborts the running extraction or embed. */
let attempt = new AbortController();
/** Aborts the running check of the secret's size. */
let sizeCheck = new AbortController();

const random = (count) => [...crypto.getRandomValues(new Uint8Array(count))];
const isHiding = () => location.hash === "#/embed";
const failureText = (texts, { failure, format }) => texts[failure].replace("FORMAT", format);

/** Shows the progress, with a button that cancels, until `stop` is called. */
function showBusy(activity) {
  const started = performance.now();
  const showTime = () => (byId("elapsed").textContent = `${Math.floor((performance.now() - started) / 1000)} s`);
  const timer = setInterval(showTime, 1000);
  attempt.signal.addEventListener("abort", () => clearInterval(timer));
  showTime();
  byId("activity").textContent = activity;
  byId("busy").hidden = false;
  byId("busy").scrollIntoView({ block: "nearest" });
}

/** Stops the running extraction or embed, and removes the last error. */
function stop() {
  attempt.abort();
  attempt = new AbortController();
  for (const id of ["busy", "error", "use-png"]) byId(id).hidden = true;
}

/** Like `stop`, and also removes the result in the section `id`. The other view keeps its own. */
function reset(id) {
  stop();
  const section = byId(id);
  section.hidden = true;
  URL.revokeObjectURL(section.querySelector("a").href);
  section.querySelector("a").removeAttribute("href");
  section.querySelector("img")?.removeAttribute("src");
  section.querySelector("#text, #used-passphrase").textContent = "";
}

/** Shows the lines that are not empty in an element, or hides it if there are none. */
function showLines(id, lines) {
  const element = byId(id);
  element.textContent = lines.filter(Boolean).join("\n");
  element.hidden = element.textContent === "";
}

function showError(...lines) {
  stop();
  showLines("error", lines);
  byId("error").scrollIntoView({ block: "nearest" });
}

function showSection(id) {
  stop();
  byId(id).hidden = false;
  byId(id).querySelector("h2").focus({ preventScroll: true });
  byId(id).scrollIntoView({ block: "nearest" });
}

// ---- Extracting ----

function chooseImage(file, isPasted = false) {
  reset("result");
  image = { file, isPasted };
  byId("image-name").textContent = file.name;
  passphrase.focus();
}

async function extract() {
  reset("result");
  if (!image) return showError("Choose an image first.");
  const { file, isPasted } = image;
  const key = keyFile.files[0] ?? (passphrase.value ? new Blob([passphrase.value]) : null);
  showBusy("Looking for the secret…");
  const response = await run({ extract: { image_name: file.name } }, key ? [file, key] : [file], attempt.signal);
  if (!response.failure) return showSecret(response, key !== null);
  const isNotFound = response.failure === "notFound";
  const advice = isNotFound ? notFoundAdvice(key !== null) : ((await wrappedImageAdvice(file)) ?? failureText(EXTRACT_FAILURES, response));
  showError(advice, isPasted && PASTE_ADVICE);
  if (isNotFound && !key) passphrase.focus();
}

function showSecret({ content, name, mime, has_weak_key }, isEncrypted) {
  const type = mime.split(";")[0];
  const isText = type === "text/plain" || type === "application/json";
  const text = isText ? new TextDecoder().decode(content.subarray(0, TEXT_SHOWN_BYTES_MAX)) : "";
  byId("name").textContent = name;
  byId("details").textContent = `${bytes(content.length)}, ${type}`;
  showLines("warning", [has_weak_key && WEAK_KEY, !isEncrypted && NO_PASSPHRASE]);
  showLines("text", [text, isText && content.length > TEXT_SHOWN_BYTES_MAX && "… Save the file to read the rest."]);
  // With this type, the browser never opens the file itself.
  byId("save").href = URL.createObjectURL(new Blob([content], { type: "application/octet-stream" }));
  byId("save").download = name;
  showSection("result");
}

function togglePassphrase() {
  const isShown = passphrase.type === "password";
  passphrase.type = isShown ? "text" : "password";
  byId("reveal").textContent = isShown ? "Hide" : "Show";
  byId("reveal").setAttribute("aria-pressed", String(isShown));
}

// ---- Hiding ----

const secret = () => chosenSecret(secretFile, message.value);
const isForMessenger = () => byId("as-photo").checked;

function chooseCover(file) {
  cover = file;
  byId("cover-name").textContent = file.name;
  onCapacityChange();
}

function chooseSecret(file) {
  secretFile = file;
  byId("secret-name").textContent = file ? `${file.name}, ${bytes(file.size)}` : SECRET_HINT;
  byId("remove-secret").hidden = !file;
  showLines("only-file", [file && message.value && ONLY_FILE]);
  onEmbedChange();
}

function onCapacityChange() {
  capacity = null;
  byId("fit").hidden = true;
  onEmbedChange();
}

function onEmbedChange() {
  reset("embedded");
  sizeCheck.abort();
  sizeCheck = new AbortController();
  const { signal } = sizeCheck;
  if (cover) setTimeout(() => signal.aborted || checkSize(signal), TYPING_PAUSE_MS);
}

/** Finds the `capacity` unless it is known. For a messenger, that takes as long as two embeds. */
async function measure(signal) {
  // These failures say nothing about the photo.
  if (Object.hasOwn(FAILURES, capacity?.failure)) capacity = null;
  capacity ??= await run({ capacity: { robust: isForMessenger(), is_decoded: false } }, [cover], signal);
}

/** Like `tooSmallAdvice`, for the present form. */
async function sizeAdvice(present) {
  return capacity.failure ? { advice: failureText(EMBED_FAILURES, capacity) } : tooSmallAdvice(present, capacity, isForMessenger());
}

async function checkSize(signal) {
  await measure(signal);
  const present = secret();
  const { failure, capacity_bytes } = capacity;
  const fits = !failure && (!present || present.file.size <= capacity_bytes || (await neededBytes(present.file)) <= capacity_bytes);
  if (signal.aborted) return;
  const holds = isForMessenger() ? "Through a messenger, this photo carries" : "This photo holds";
  const { advice, png } = fits ? { advice: `${holds} ${bytes(capacity_bytes)}.` } : await sizeAdvice(present);
  if (signal.aborted) return;
  byId("fit").className = fits ? "quiet" : "message";
  showLines("fit", [advice, png && "Press “Hide it” to get that choice."]);
}

async function generate() {
  const response = await run({ generate: random(PASSPHRASE_RANDOM_BYTES) });
  if (response.failure) return showError(FAILURES[response.failure]);
  // The first passphrase may arrive during an extraction.
  if (isReady) reset("embedded");
  newPassphrase.value = response.passphrase;
}

/** Returns what the form lacks, or null. */
function embedProblem() {
  if (!cover) return "Choose a photo first.";
  if (!secret()) return "Type a message, or choose a file to hide.";
  if (!newPassphrase.value) return "Without a passphrase, anybody could open the secret. Type one, or press Generate.";
  return passphraseProblem(newPassphrase.value);
}

/** `png` is a method with its bits. Without it, the photo's format decides. */
async function embed(png) {
  reset("embedded");
  const problem = embedProblem();
  if (problem) return showError(problem);
  // The outcome replaces the form's advice on the size.
  sizeCheck.abort();
  byId("fit").hidden = true;
  showBusy("Hiding the secret…");
  const { signal } = attempt;
  const present = secret();
  const options = { name: present.file.name, robust: isForMessenger(), method: png?.method, bits: png?.bits, is_decoded: false, seed: random(SEED_BYTES) };
  const response = await run({ embed: options }, [cover, present.file, new Blob([newPassphrase.value])], signal);
  if (!response.failure) return showStegoImage(response);
  if (response.failure !== "doesNotFit") return showError(failureText(EMBED_FAILURES, response));
  await measure(signal);
  const { advice, png: fitting } = await sizeAdvice(present);
  if (signal.aborted) return;
  showError(advice);
  if (!fitting) return;
  byId("use-png").onclick = () => embed(fitting);
  byId("use-png").hidden = false;
  byId("use-png").scrollIntoView({ block: "nearest" });
}

function showStegoImage({ content, format, warnings }) {
  const url = URL.createObjectURL(new Blob([content], { type: `image/${format}` }));
  const name = resultName(format);
  byId("embedded-details").textContent = `${name}, ${bytes(content.length)}`;
  Object.assign(byId("save-image"), { href: url, download: name });
  byId("preview").src = url;
  byId("used-passphrase").textContent = newPassphrase.value;
  byId("how-to-send").textContent = isForMessenger() ? SEND_AS_PHOTO : SEND_AS_ZIP;
  showLines("embed-warning", warnings.map((warning) => (warning.code === "no_safe_size" ? NO_SAFE_SIZE : sentence(plainWarning(warning).message))));
  showSection("embedded");
}

// ---- The start ----

function showForm() {
  byId("form").hidden = isHiding();
  byId("embed-form").hidden = !(isHiding() && isReady);
  byId("loading").hidden = !isHiding() || isReady;
}

/** Each view keeps its form and its result, and running work goes on until a form changes. */
function showView() {
  for (const id of ["error", "use-png"]) byId(id).hidden = true;
  document.body.className = isHiding() ? "hiding" : "extracting";
  showForm();
  const [extractLink, embedLink] = byId("views").children;
  extractLink.setAttribute("aria-current", String(!isHiding()));
  embedLink.setAttribute("aria-current", String(isHiding()));
}

/** Takes a dropped or pasted file. */
function accept(file, target, isPasted) {
  if (!file) return;
  if (!isHiding()) chooseImage(file, isPasted);
  else if (target === message || byId("secret-drop").contains(target)) chooseSecret(file);
  else chooseCover(file);
}

function onFile(id, choose) {
  byId(id).addEventListener("change", ({ target }) => {
    if (target.files[0]) choose(target.files[0]);
    // Otherwise the same file could not be chosen again after a drop.
    target.value = "";
  });
}

function onSubmit(id, listener) {
  byId(id).addEventListener("submit", (event) => {
    event.preventDefault();
    listener();
  });
}

onSubmit("form", extract);
onFile("image", chooseImage);
// The passphrase and the key file exclude each other. The later one counts.
passphrase.addEventListener("input", () => (keyFile.value = ""));
keyFile.addEventListener("change", () => (passphrase.value = ""));
byId("reveal").addEventListener("click", togglePassphrase);

onSubmit("embed-form", embed);
onFile("cover", chooseCover);
onFile("secret-file", chooseSecret);
// Whoever types wants to hide the message.
message.addEventListener("input", () => chooseSecret(null));
byId("remove-secret").addEventListener("click", () => chooseSecret(null));
guardUnsavedWork(message, "save-image", secret);
for (const id of ["as-file", "as-photo"]) byId(id).addEventListener("change", onCapacityChange);
newPassphrase.addEventListener("input", () => reset("embedded"));
byId("generate").addEventListener("click", generate);
byId("use-png").textContent = USE_PNG;

byId("cancel").addEventListener("click", stop);
addEventListener("hashchange", showView);
addEventListener("paste", ({ clipboardData, target }) => {
  // A word processor copies a text together with a picture of it.
  if (target !== message || !clipboardData.getData("text/plain")) accept(clipboardData.files[0], target, true);
});
addEventListener("dragover", (event) => event.preventDefault());
addEventListener("drop", (event) => {
  if (event.target === keyFile) return;
  event.preventDefault();
  accept(event.dataTransfer.files[0], event.target, false);
});

byId("no-script").hidden = true;
byId("views").hidden = false;
showView();
try {
  await program;
  await generate();
  isReady = true;
  showForm();
} catch (error) {
  // Of the features that the page needs, browsers got SIMD and `DecompressionStream` last.
  const isTooOld = !globalThis.WebAssembly || !globalThis.DecompressionStream || error instanceof WebAssembly.CompileError;
  byId("no-script").textContent = isTooOld ? TOO_OLD : FAILURES.stopped;
  for (const child of document.querySelector("main").children) child.hidden = !child.matches("h1, #no-script");
}
