// The Embed view: embeds a file in a cover image. Shows the capacity before the upload, and the
// stego image, the cover and their differences afterwards.

import { isOffered, requestJson, request, newId, showBusy, showMissing, showError, warningNotes } from "./api.js";
import { byId, code, setDetails, h, setAttr, setText, withLocked } from "./dom.js";
import { dropZone } from "./drop.js";
import { drawChanges, fromBase64, showBlob, showImage } from "./image.js";
import { onShown } from "./router.js";
import { bytes, number, plural } from "./format.js";

const BUILT_IN = 50;
const OFFERED = 6;
// A generated passphrase has 72 bits: 6 in each syllable.
const CONSONANTS = "bdfghjkmnprstvwz";
const VOWELS = "aiou";
const SYLLABLES_PER_WORD = 3;
const WORDS = 4;

const form = byId("embed-form");
const message = byId("embed-message");
const result = byId("embed-result");

/** Capacity of the current cover, for each `capacityKey`. */
let capacities = {};
/** The keys of `capacities` that were already requested. */
const requested = new Set();
let coverVersion = 0;
/** The chosen built-in cover, or null. */
let builtIn = null;
// The idempotency key, so that a retry after a lost response cannot create a second record. It is
// renewed when the form changes, after a success, and after a conflict.
let embedId = newId();

const typed = byId("embed-text");
const secret = dropZone(byId("embed-secret"), () => {
  if (secret.file) typed.value = "";
  showCapacity();
});
const cover = dropZone(byId("embed-cover"), () => {
  builtIn = null;
  newCover();
});

/** Returns the chosen file, or else the typed message as a file, or null. */
const secretFile = () => secret.file ?? (typed.value ? new File([typed.value], "message.txt") : null);
const isEncrypted = () => form.elements.passphrase.value !== "";
const isRobust = () => form.elements.method.value === "robust";
/** The parameters of the capacity request, as a query string. */
const capacityKey = () => (isRobust() ? "robust=true" : `encrypted=${isEncrypted()}`);

// ---- Capacity ----

function newCover() {
  capacities = {};
  requested.clear();
  coverVersion += 1;
  for (const button of byId("built-in").children) setAttr(button.firstChild, "aria-pressed", String(button.firstChild.dataset.index === builtIn?.index));
  fetchCapacity();
}

async function fetchCapacity() {
  const version = coverVersion;
  const key = capacityKey();
  if (requested.has(key)) {
    showCapacity();
    return;
  }
  requested.add(key);
  if (isRobust()) showCapacity();
  const blob = cover.file ?? builtIn?.blob ?? null;
  try {
    let body;
    if (blob) {
      const data = new FormData();
      data.set("cover", blob);
      for (const [name, value] of new URLSearchParams(key)) data.set(name, value);
      body = await requestJson("/api/v1/capacity", { method: "POST", body: data });
    } else {
      body = await requestJson(`/api/v1/capacity?${key}`);
    }
    if (version !== coverVersion) return;
    capacities[key] = body;
    setAttr(byId("embed-cover"), "data-bad", null);
    if (message.dataset.about === "cover") message.hidden = true;
  } catch (error) {
    if (version !== coverVersion) return;
    requested.delete(key);
    if (error.code === "unreachable" || error.name === "AbortError") return;
    setAttr(byId("embed-cover"), "data-bad", "true");
    showError(message, "use this cover", error);
    message.dataset.about = "cover";
  }
  showCapacity();
}

/** Returns the method that the node uses if the user chooses none. It depends on the cover. */
const defaultMethod = () => capacities[capacityKey()]?.method ?? (isEncrypted() ? "adaptive" : "lsb");

function selectedMethod(capacity) {
  const method = form.elements.method.value || capacity.method;
  return capacity.methods.find((one) => one.method === method && one.bits === 1) ?? capacity.methods[0];
}

/** Returns a sentence on how much is hard to detect, with a leading space. */
function safety(safe_bytes, no_safe_size) {
  if (no_safe_size) return ` No size is safe: ${no_safe_size}.`;
  if (!safe_bytes) return "";
  return ` Up to ${bytes(safe_bytes)} are hard to detect${isEncrypted() ? "" : " with a passphrase"}.`;
}

const robustRisk = ({ invisible_bytes }) => ` More than ${bytes(invisible_bytes)} may be visible. Any size is detectable, and cropping destroys it.`;

function showCapacity() {
  const capacity = capacities[capacityKey()];
  setText(byId("method-auto"), `Automatic: ${defaultMethod()}`);
  const [meter, text] = [byId("capacity-meter"), byId("capacity-text")];
  if (!capacity) {
    meter.style.setProperty("--full", 0);
    setText(text, "Checking the capacity.");
    return;
  }
  const { capacity_bytes, safe_bytes, no_safe_size } = capacity.robust ?? selectedMethod(capacity);
  const size = secretFile()?.size ?? 0;
  const own = !cover.file && !builtIn;
  const grows = own && !capacity.robust && size > capacity_bytes;
  const part = grows ? 0.5 : capacity_bytes ? size / capacity_bytes : 1;
  meter.style.setProperty("--full", Math.min(1, part));
  setAttr(meter, "data-state", part > 1 ? "over" : part > 0.5 ? "much" : "fits");
  setAttr(meter, "aria-valuenow", Math.min(100, Math.round(part * 100)));
  const shape = `${capacity.width} × ${capacity.height}`;
  const risk = capacity.robust ? robustRisk(capacity.robust) : safety(safe_bytes, no_safe_size);
  if (!size) setText(text, `Capacity: ${bytes(capacity_bytes)} in ${shape} pixels.${risk}`);
  else if (grows) setText(text, `${bytes(size)}: the node enlarges its default cover to fit.`);
  else if (part <= 1) setText(text, `${bytes(size)} of ${bytes(capacity_bytes)}, ${(part * 100).toFixed(part < 0.1 ? 1 : 0)} % of the capacity.${risk}`);
  else {
    const other = !capacity.robust && capacity.methods.find((one) => isOffered(one) && one.capacity_bytes >= size);
    const hint = other ? ` The method ${other.method} holds ${bytes(other.capacity_bytes)}.` : capacity.robust ? " Shorten the secret, or use another method." : " Use a larger cover.";
    setText(text, `${bytes(size)} exceed the capacity of ${bytes(capacity_bytes)}, unless they compress well.${hint}`);
  }
  setAttr(meter, "aria-valuetext", text.textContent);
}

// ---- Built-in covers ----

function showBuiltInCovers() {
  const list = byId("built-in");
  if (list.children.length) return;
  const first = Math.floor(Math.random() * BUILT_IN);
  for (let i = 0; i < OFFERED; i += 1) {
    const index = String((first + i * 7) % BUILT_IN);
    const image = h("img", { alt: "", width: 72, height: 54 });
    const button = h("button", { type: "button", class: "thumb", "aria-pressed": "false", "aria-label": `Built-in image ${index}`, "data-index": index, disabled: true }, image);
    list.append(h("li", {}, button));
    request(`/api/dataset/${index}`)
      .then((response) => response.blob())
      .then((blob) => {
        showBlob(image, blob);
        button.disabled = false;
        button.addEventListener("click", () => {
          const wasSelected = builtIn?.index === index;
          if (cover.file) cover.clear();
          builtIn = wasSelected ? null : { index, blob };
          newCover();
          embedId = newId();
        });
      })
      .catch(() => button.parentElement.remove());
  }
}

// ---- The passphrase ----

/** Fills in a random passphrase of the same form as the command's, and shows it. */
function generatePassphrase() {
  const syllable = (byte) => CONSONANTS[byte % CONSONANTS.length] + VOWELS[Math.floor(byte / CONSONANTS.length) % VOWELS.length];
  const word = () => Array.from(crypto.getRandomValues(new Uint8Array(SYLLABLES_PER_WORD)), syllable).join("");
  const input = form.elements.passphrase;
  input.value = Array.from({ length: WORDS }, word).join(" ");
  if (input.type === "password") form.querySelector("button.reveal").click();
  input.dispatchEvent(new Event("input", { bubbles: true }));
  input.select();
}

// ---- Sending, and the result ----

async function send(submit) {
  submit.preventDefault();
  const data = new FormData();
  if (!secretFile()) {
    showMissing(message, "Choose a file or type a message first.", form.elements.file);
    return;
  }
  if (isRobust() && !isEncrypted()) {
    showMissing(message, "A robust secret needs a passphrase.", form.elements.passphrase);
    return;
  }
  data.set("file", secretFile());
  const original = cover.file ?? builtIn?.blob ?? null;
  if (original) data.set("cover", original);
  if (isEncrypted()) data.set("passphrase", form.elements.passphrase.value);
  const method = form.elements.method.value;
  if (isRobust()) data.set("robust", "true");
  else if (method) data.set("method", method);
  if (form.elements.metadata.value) data.set("metadata", form.elements.metadata.value);
  delete message.dataset.about;
  showBusy(message, "Embedding the file…");
  const started = performance.now();
  await withLocked(form, async () => {
    try {
      const body = await requestJson("/api/v1/embed", { method: "POST", body: data, headers: { "Idempotency-Key": embedId } });
      embedId = newId();
      await show(body, original, performance.now() - started);
      message.hidden = true;
    } catch (error) {
      if (error.code === "idempotency_conflict") embedId = newId();
      showError(message, "embed the file", error);
    }
  });
}

async function show(body, original, elapsed_ms) {
  const stego = fromBase64(body.stego_image_b64, `image/${body.format}`);
  const { cover_info } = body;
  const grown = !original && capacities[capacityKey()]?.width !== cover_info.width;
  const own = original ?? (grown ? null : await request("/api/cover").then((response) => response.blob()).catch(() => null));
  showBlob(byId("shown-after"), stego);
  showImage(byId("shown-before"), own, (isShown) => {
    byId("shown-before").hidden = !isShown;
    byId("no-before").hidden = isShown;
    setText(byId("no-before"), own ? "this browser cannot show it" : "the node’s default cover");
  });
  const link = byId("embed-download");
  showBlob(link, stego);
  link.setAttribute("download", resultName(original?.name ?? "image", body.format));
  byId("embed-advice").hidden = body.robust;
  byId("embed-warnings").replaceChildren(...warningNotes(body.warnings));
  result.hidden = false;
  byId("embed-empty").hidden = true;
  const { changed, psnr } = (await difference(original, own, stego)) ?? {};
  const total = cover_info.width * cover_info.height * cover_info.channels;
  setDetails(byId("embed-details"), [
    ["Record", body.record ? code(body.request_id) : "none, because the node has no quorum"],
    ["Stored by", body.durability === "quorum" ? "a quorum" : null],
    ["Created by", `${body.node}, in ${Math.round(elapsed_ms)} ms including the network`],
    ["Method", body.robust ? "robust" : body.method + (body.method === "lsb" ? `, ${plural(cover_info.lsb_per_channel, "bit")} per sample` : "")],
    ["Secret", body.robust ? bytes(body.secret_size_bytes) : `${bytes(body.secret_size_bytes)} of ${bytes(cover_info.capacity_bytes)}`],
    ["Image", `${cover_info.width} × ${cover_info.height}, ${bytes(body.payload_size_bytes)}`],
    ["Changed", changed === undefined ? null : `${number(changed)} of ${number(total)} samples (${((100 * changed) / total).toPrecision(2)} %)`],
    ["PSNR", psnr ? `${psnr.toFixed(1)} dB` : null],
    ["SHA-256", code(body.sha256, 16)],
  ]);
  result.querySelector("h2").focus();
}

/** Returns the cover's name, with another extension if the format has changed. */
function resultName(coverName, format) {
  const [fitting, extension] = format === "jpeg" ? [/\.jpe?g$/i, "jpg"] : [/\.png$/i, "png"];
  return fitting.test(coverName) ? coverName : `${coverName.replace(/\.[^.]*$/, "")}.${extension}`;
}

/** Compares the images on the node, because browsers decode JPEG files slightly differently. */
async function difference(original, shown, stego) {
  const canvas = byId("shown-difference");
  const note = byId("difference-note");
  canvas.hidden = true;
  setText(note, "Comparing…");
  try {
    const data = new FormData();
    data.set("file", stego);
    if (original) data.set("cover", original);
    const response = await request("/api/compare", { method: "POST", body: data });
    const pixels = await drawChanges(canvas, await response.blob(), shown);
    canvas.hidden = false;
    setText(note, `${plural(pixels, "pixel differs", "pixels differ")} by at least one level, shown bright.`);
    return { changed: Number(response.headers.get("x-changed-samples")), psnr: Number(response.headers.get("x-psnr-db")) };
  } catch (error) {
    setText(note, `No comparison: ${error.message}.`);
    return null;
  }
}

export function startEmbed() {
  form.addEventListener("submit", send);
  typed.addEventListener("input", () => secret.file && secret.clear());
  byId("embed-generate").addEventListener("click", generatePassphrase);
  form.addEventListener("input", () => {
    embedId = newId();
    fetchCapacity();
  });
  // Retry: the first request may have failed before any node responded.
  onShown("embed", () => {
    showBuiltInCovers();
    fetchCapacity();
  });
}
