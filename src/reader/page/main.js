// The reader's page: takes an image and a passphrase, lets a worker extract, and shows the result.

const TEXT_SHOWN_BYTES_MAX = 65_536;
const NO_PASSPHRASE = "No passphrase protected this file, so anybody could have embedded it.";
const PASTE_ADVICE = "Pasting often changes an image. Save it as a file, and choose that.";
const WEAK_KEY = "An old version of the program hid this file, and protected it less well. Tell the sender.";
const SEND_AGAIN = "Ask the sender to send it again as a file, or inside a ZIP file.";

/** The message for each failure. The reader may be on a phone, so none advises a command. */
const FAILURES = {
  noImage: "Choose an image first.",
  needsPassphrase: `Enter the passphrase that the sender gave you.\nIf there is none, the image may have been changed on its way. ${SEND_AGAIN}`,
  notFound: `This passphrase opens nothing in this image. Check it, or leave it empty if the sender used none.\nIf it is right, the image may have been changed on its way. ${SEND_AGAIN}`,
  unreadable: "This file is not an image, or this browser cannot open its format. If it is a ZIP file, unpack it, and choose the image in it. Otherwise, ask the sender for the JPEG or PNG that they made.",
  corrupt: `This image is incomplete or damaged. ${SEND_AGAIN}`,
  tooLarge: "This image is too large to open. Ask the sender to use a smaller one.",
  newer: "A newer version of the program made this image. Ask the sender for a new copy of this page.",
  bomb: "The hidden file would be far too large. Do not trust this image.",
  keyLength: "The key file is empty or too large. Choose the one that the sender gave you.",
  fileGone: "The file cannot be read. Choose it again.",
  stopped: "This browser stopped, perhaps for lack of memory. Close other tabs, or try another browser or device.",
};

const byId = (id) => document.getElementById(id);
const passphrase = byId("passphrase");
const keyFile = byId("key-file");
const workerUrl = URL.createObjectURL(new Blob([byId("worker").textContent], { type: "text/javascript" }));

/** The chosen image as `{ file, isPasted }`, or null. */
let image = null;
/** The worker of the running extraction, or null. */
let worker = null;

/** Stops the running extraction, and removes the last result. */
function reset() {
  worker?.terminate();
  worker = null;
  URL.revokeObjectURL(byId("save").href);
  byId("text").textContent = "";
  for (const id of ["busy", "error", "result"]) byId(id).hidden = true;
}

function choose(file, isPasted = false) {
  if (!file) return;
  reset();
  image = { file, isPasted };
  byId("image-name").textContent = file.name;
  passphrase.focus();
}

function extract(module) {
  reset();
  if (!image) {
    showFailure("noImage");
    return;
  }
  const key = keyFile.files[0] ?? (passphrase.value ? new Blob([passphrase.value]) : undefined);
  worker = new Worker(workerUrl);
  worker.onmessage = ({ data: { secret, failure } }) => {
    reset();
    if (secret) {
      showSecret(secret, key !== undefined);
    } else if (failure === "notFound" && !key) {
      showFailure("needsPassphrase");
      passphrase.focus();
    } else {
      showFailure(failure);
    }
  };
  worker.onerror = () => {
    reset();
    showFailure("stopped");
  };
  worker.postMessage({ module, image: image.file, key });
  byId("busy").hidden = false;
}

/** Shows the lines that are not empty in an element, or hides it if there are none. */
function showLines(id, lines) {
  const element = byId(id);
  element.textContent = lines.filter(Boolean).join("\n");
  element.hidden = element.textContent === "";
}

function showFailure(name) {
  showLines("error", [FAILURES[name], image?.isPasted && PASTE_ADVICE]);
  byId("error").scrollIntoView({ block: "nearest" });
}

function showSecret({ bytes, name, mime, hasWeakKey }, isEncrypted) {
  const type = mime.split(";")[0];
  const isText = type === "text/plain" || type === "application/json";
  const text = isText ? new TextDecoder().decode(bytes.subarray(0, TEXT_SHOWN_BYTES_MAX)) : "";
  byId("name").textContent = name;
  byId("details").textContent = `${bytes.length.toLocaleString("en")} bytes, ${type}`;
  showLines("warning", [hasWeakKey && WEAK_KEY, !isEncrypted && NO_PASSPHRASE]);
  showLines("text", [text, isText && bytes.length > TEXT_SHOWN_BYTES_MAX && "… Save the file to read the rest."]);
  // With this type, the browser never opens the file itself.
  byId("save").href = URL.createObjectURL(new Blob([bytes], { type: "application/octet-stream" }));
  byId("save").download = name;
  byId("result").hidden = false;
  byId("name").focus({ preventScroll: true });
  byId("result").scrollIntoView({ block: "nearest" });
}

function togglePassphrase() {
  const isShown = passphrase.type === "password";
  passphrase.type = isShown ? "text" : "password";
  byId("reveal").textContent = isShown ? "Hide" : "Show";
  byId("reveal").setAttribute("aria-pressed", String(isShown));
}

/** Compiles the module, which the page holds as gzip in base64. */
async function compile() {
  const binary = atob(byId("module").textContent);
  const bytes = new Uint8Array(binary.length);
  for (let i = 0; i < binary.length; i += 1) bytes[i] = binary.charCodeAt(i);
  const inflated = new Blob([bytes]).stream().pipeThrough(new DecompressionStream("gzip"));
  return WebAssembly.compile(await new Response(inflated).arrayBuffer());
}

// If this fails, the page keeps saying what it needs.
const module = await compile();

byId("form").addEventListener("submit", (event) => {
  event.preventDefault();
  extract(module);
});
byId("image").addEventListener("change", ({ target }) => {
  choose(target.files[0]);
  // Otherwise the same file could not be chosen again after a drop.
  target.value = "";
});
// The passphrase and the key file exclude each other. The later one counts.
passphrase.addEventListener("input", () => (keyFile.value = ""));
keyFile.addEventListener("change", () => (passphrase.value = ""));
byId("reveal").addEventListener("click", togglePassphrase);
byId("cancel").addEventListener("click", reset);
addEventListener("paste", (event) => choose(event.clipboardData.files[0], true));
addEventListener("dragover", (event) => event.preventDefault());
addEventListener("drop", (event) => {
  if (event.target === keyFile) return;
  event.preventDefault();
  choose(event.dataTransfer.files[0]);
});
byId("no-script").hidden = true;
byId("form").hidden = false;
