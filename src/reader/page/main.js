// The reader's page: takes the files and the passphrase, lets a worker hide or extract, and shows the
// result. `reader.py` puts the imported modules in front of this one.

import { bytes, sentence } from "../../server/http/dashboard/page/format.js";
import { SEND_AGAIN, SEND_AS_FILE, USE_PNG, notFoundAdvice, passphraseProblem, plainWarning, pngThatFits, resultName, tooSmallAdvice, wrappedImageAdvice } from "../../server/http/dashboard/page/secrets.js";

const TEXT_SHOWN_BYTES_MAX = 65_536;
/** The numbers of random bytes that `../main.rs` takes. */
const PASSPHRASE_RANDOM_BYTES = 12;
const SEED_BYTES = 32;
const TYPING_PAUSE_MS = 250;
const NO_PASSPHRASE = "No passphrase protected this file, so anybody could have embedded it.";
const PASTE_ADVICE = "Pasting often changes an image. Save it as a file, and choose that.";
const WEAK_KEY = "An old version of the program hid this file, and protected it less well. Tell the sender.";
const SEND_AS_PHOTO = "You can send the image as a photo, but do not crop it or write on it. Send it to yourself first, to test your messenger.";
const NO_SAFE_SIZE = "An analysis of this image can show that it hides something, but cannot read it. A small secret in an unedited JPEG from your camera is harder to notice.";

/** The messages for the failures. The user may be on a phone, so none advises a command. */
const FAILURES = {
  fileGone: "The file cannot be read. Choose it again.",
  stopped: "This browser stopped, perhaps for lack of memory. Close other tabs, or try another browser or device.",
};
const EXTRACT_FAILURES = {
  ...FAILURES,
  unreadable: "This file is not an image, or this browser cannot open its format. Ask the sender for the JPEG or PNG that they made.",
  corrupt: `This image is incomplete or damaged. ${SEND_AGAIN}`,
  tooLarge: "This image is too large to open. Ask the sender to use a smaller one.",
  newer: "A newer version of the program made this image. Ask the sender for a new copy of this page.",
  bomb: "The hidden file would be far too large. Do not trust this image.",
  keyLength: "The key file is empty or too large. Choose the one that the sender gave you.",
};
const EMBED_FAILURES = {
  ...FAILURES,
  unreadable: "This file is not a photo, or this browser cannot open its format. Choose a JPEG or a PNG.",
  corrupt: "This photo is incomplete or damaged. Choose another one.",
  tooLarge: "This photo is too large. Choose a smaller one.",
  guessable: "This passphrase is too easy to guess for an image that goes through a messenger. Press Generate, or type five random words.",
  keyLength: "The passphrase is too long. Press Generate.",
};

const byId = (id) => document.getElementById(id);
const passphrase = byId("passphrase");
const keyFile = byId("key-file");
const message = byId("message");
const newPassphrase = byId("new-passphrase");
const SECRET_HINT = byId("secret-name").textContent;
const workerUrl = URL.createObjectURL(new Blob([byId("worker").textContent], { type: "text/javascript" }));

/** The image to extract from, as `{ file, isPasted }`, or null. */
let image = null;
/** The photo to hide in, or null. */
let cover = null;
/** The chosen file to hide, or null. */
let secretFile = null;
/** True once the form that hides a file has its first passphrase. */
let isReady = false;
/** Aborts the running extraction or embed. */
let attempt = new AbortController();
/** Aborts the running check of the secret's size. */
let sizeCheck = new AbortController();

const random = (count) => [...crypto.getRandomValues(new Uint8Array(count))];
const isHiding = () => location.hash === "#/embed";

/**
 * Gives a job to a new worker, as soon as the `program` for it is compiled, and resolves to its
 * response. If `signal` aborts, the promise never settles.
 */
function inWorker(program, job, signal = null) {
  const worker = new Worker(workerUrl);
  signal?.addEventListener("abort", () => worker.terminate());
  program.then((module) => worker.postMessage({ module, ...job }));
  return new Promise((resolve) => {
    const end = (response) => {
      worker.terminate();
      if (!signal?.aborted) resolve(response);
    };
    worker.onmessage = ({ data }) => end(data);
    worker.onerror = () => end({ failure: "stopped" });
  });
}

/** Runs a request of `../main.rs`. */
const run = (request, files = [], signal = null) => inWorker(program, { request, files }, signal);

/** Like `run`, and shows the progress with a button that cancels. */
async function runVisibly(activity, request, files) {
  const started = performance.now();
  const showTime = () => (byId("elapsed").textContent = `${Math.floor((performance.now() - started) / 1000)} s`);
  const timer = setInterval(showTime, 1000);
  attempt.signal.addEventListener("abort", () => clearInterval(timer));
  showTime();
  byId("activity").textContent = activity;
  byId("busy").hidden = false;
  byId("busy").scrollIntoView({ block: "nearest" });
  const response = await run(request, files, attempt.signal);
  reset();
  return response;
}

/** Stops the running extraction or embed, and removes the last result. */
function reset() {
  attempt.abort();
  attempt = new AbortController();
  for (const id of ["save", "save-image"]) URL.revokeObjectURL(byId(id).href);
  byId("preview").removeAttribute("src");
  for (const id of ["text", "used-passphrase"]) byId(id).textContent = "";
  for (const id of ["busy", "error", "use-png", "result", "embedded"]) byId(id).hidden = true;
}

/** Shows the lines that are not empty in an element, or hides it if there are none. */
function showLines(id, lines) {
  const element = byId(id);
  element.textContent = lines.filter(Boolean).join("\n");
  element.hidden = element.textContent === "";
}

function showError(...lines) {
  showLines("error", lines);
  byId("error").scrollIntoView({ block: "nearest" });
}

function showSection(id) {
  byId(id).hidden = false;
  byId(id).querySelector("h2").focus({ preventScroll: true });
  byId(id).scrollIntoView({ block: "nearest" });
}

// ---- Extracting ----

function chooseImage(file, isPasted = false) {
  reset();
  image = { file, isPasted };
  byId("image-name").textContent = file.name;
  passphrase.focus();
}

async function extract() {
  reset();
  if (!image) return showError("Choose an image first.");
  const { file, isPasted } = image;
  const key = keyFile.files[0] ?? (passphrase.value ? new Blob([passphrase.value]) : null);
  const response = await runVisibly("Looking for the secret…", { extract: { image_name: file.name } }, key ? [file, key] : [file]);
  if (!response.failure) return showSecret(response, key !== null);
  const isNotFound = response.failure === "notFound";
  const advice = isNotFound ? notFoundAdvice(key !== null) : ((await wrappedImageAdvice(file)) ?? EXTRACT_FAILURES[response.failure]);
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

/** Returns the chosen file, or else the typed message as a file, or null. */
const secret = () => secretFile ?? (message.value ? new File([message.value], "message.txt") : null);
const isForMessenger = () => byId("as-photo").checked;
/** `png` is a method with its bits. Without it, the photo's format decides. */
const embedOptions = (name, png) => ({ name, robust: isForMessenger(), method: png?.method, bits: png?.bits, is_decoded: false, seed: random(SEED_BYTES) });

function chooseCover(file) {
  cover = file;
  byId("cover-name").textContent = file.name;
  onEmbedChange();
}

/** The secret is either a file or a message. The later one counts. */
function chooseSecret(file) {
  secretFile = file;
  if (file) message.value = "";
  byId("secret-name").textContent = file ? `${file.name}, ${bytes(file.size)}` : SECRET_HINT;
  onEmbedChange();
}

function onEmbedChange() {
  reset();
  sizeCheck.abort();
  sizeCheck = new AbortController();
  const { signal } = sizeCheck;
  if (cover) setTimeout(() => signal.aborted || checkSize(signal), TYPING_PAUSE_MS);
}

async function checkSize(signal) {
  const file = secret() ?? new File([], "");
  // Every passphrase takes the same room.
  const response = await run({ check: embedOptions(file.name) }, [cover, file, new Blob(["any"])], signal);
  byId("fit").className = response.failure ? "message" : "quiet";
  if (response.failure) return showLines("fit", [embedAdvice(response), pngThatFits(response) && "Press “Hide it” to get that choice."]);
  const capacity = bytes(response.capacity_bytes);
  const holds = isForMessenger() ? `Through a messenger, this photo carries at most ${capacity}.` : `This photo holds ${capacity}.`;
  showLines("fit", [holds]);
}

/** The outcome of an embed replaces the form's advice on the size. */
function hideSizeCheck() {
  sizeCheck.abort();
  byId("fit").hidden = true;
}

function embedAdvice(response) {
  if (response.failure === "coverTooSmall") return tooSmallAdvice(response, isForMessenger());
  if (response.failure === "secretTooLarge") return `No image holds more than ${bytes(response.available_bytes)}. Split the file.`;
  return EMBED_FAILURES[response.failure];
}

async function generate() {
  const response = await run({ generate: random(PASSPHRASE_RANDOM_BYTES) });
  if (isHiding()) reset();
  if (response.failure) showError(FAILURES[response.failure]);
  else newPassphrase.value = response.passphrase;
}

/** Returns what the form lacks, or null. */
function embedProblem() {
  if (!cover) return "Choose a photo first.";
  if (!secret()) return "Type a message, or choose a file to hide.";
  if (!newPassphrase.value) return "Without a passphrase, anybody could open the secret. Type one, or press Generate.";
  return passphraseProblem(newPassphrase.value);
}

async function embed(png) {
  reset();
  const problem = embedProblem();
  if (problem) return showError(problem);
  const file = secret();
  const response = await runVisibly("Hiding the secret…", { embed: embedOptions(file.name, png) }, [cover, file, new Blob([newPassphrase.value])]);
  if (!response.failure) return showStegoImage(response);
  hideSizeCheck();
  showError(embedAdvice(response));
  const fitting = pngThatFits(response);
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
  byId("how-to-send").textContent = isForMessenger() ? SEND_AS_PHOTO : SEND_AS_FILE;
  showLines("embed-warning", warnings.map((warning) => (warning.code === "no_safe_size" ? NO_SAFE_SIZE : sentence(plainWarning(warning).message))));
  hideSizeCheck();
  showSection("embedded");
}

// ---- The start ----

function showForm() {
  byId("form").hidden = isHiding();
  byId("embed-form").hidden = !(isHiding() && isReady);
  byId("loading").hidden = !isHiding() || isReady;
}

function showView() {
  reset();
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

/** Returns the bytes that an element holds as base64. */
function bytesIn(id) {
  const binary = atob(byId(id).textContent);
  const decoded = new Uint8Array(binary.length);
  for (let i = 0; i < binary.length; i += 1) decoded[i] = binary.charCodeAt(i);
  return decoded;
}

/** Compiles the program. The page holds it as LZMA, and `../unpack.rs` as gzip. */
async function compile() {
  const inflated = new Blob([bytesIn("unpacker")]).stream().pipeThrough(new DecompressionStream("gzip"));
  const unpacker = await WebAssembly.compile(await new Response(inflated).arrayBuffer());
  const { content } = await inWorker(Promise.resolve(unpacker), { packed: bytesIn("module") });
  return WebAssembly.compile(content);
}

const program = compile();

onSubmit("form", extract);
onFile("image", chooseImage);
// The passphrase and the key file exclude each other. The later one counts.
passphrase.addEventListener("input", () => (keyFile.value = ""));
keyFile.addEventListener("change", () => (passphrase.value = ""));
byId("reveal").addEventListener("click", togglePassphrase);

onSubmit("embed-form", embed);
onFile("cover", chooseCover);
onFile("secret-file", chooseSecret);
message.addEventListener("input", () => chooseSecret(null));
for (const id of ["as-file", "as-photo"]) byId(id).addEventListener("change", onEmbedChange);
newPassphrase.addEventListener("input", reset);
byId("generate").addEventListener("click", generate);
byId("use-png").textContent = USE_PNG;

byId("cancel").addEventListener("click", reset);
addEventListener("hashchange", showView);
addEventListener("paste", (event) => accept(event.clipboardData.files[0], event.target, true));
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
} catch {
  for (const child of document.querySelector("main").children) child.hidden = !child.matches("h1, #no-script");
}
