// The Extract view: recovers the secret from a stego image.

import { request, showBusy, showMissing, showError, warningNotes } from "./api.js";
import { byId, code, setDetails, setText, withLocked } from "./dom.js";
import { dropZone } from "./drop.js";
import { IMAGE_TYPES, showBlob } from "./image.js";
import { bytes } from "./format.js";

const TEXT_SHOWN_BYTES_MAX = 16_384;
const EXTENSIONS = { "text/plain": "txt", "image/jpeg": "jpg", "image/svg+xml": "svg", "application/pdf": "pdf", "application/zip": "zip", "application/x-tar": "tar" };

const form = byId("extract-form");
const message = byId("extract-message");
const result = byId("extract-result");

const stego = dropZone(byId("extract-image"), clear);

function clear() {
  message.hidden = true;
  result.hidden = true;
  byId("extract-empty").hidden = false;
}

async function onSubmit(submit) {
  submit.preventDefault();
  if (!stego.file) {
    showMissing(message, "Choose an image first.", form.elements.file);
    return;
  }
  clear();
  showBusy(message, "Extracting the secret…");
  await withLocked(form, async () => {
    try {
      await extract();
      message.hidden = true;
      byId("extract-empty").hidden = true;
    } catch (error) {
      showError(message, "extract a secret", error);
    }
  });
}

async function extract() {
  const data = new FormData();
  data.set("file", stego.file);
  if (form.elements.passphrase.value) data.set("passphrase", form.elements.passphrase.value);
  const response = await request("/api/v1/extract", { method: "POST", body: data, headers: { Accept: "application/octet-stream" } });
  const blob = await response.blob();
  const type = (response.headers.get("x-recovered-mime") ?? "application/octet-stream").split(";")[0].trim();
  const [image, text, link] = [byId("extracted-image"), byId("extracted-text"), byId("extracted-download")];
  image.hidden = !IMAGE_TYPES.includes(type);
  // Only use the embedded file's own type for images, which cannot run code.
  showBlob(image, image.hidden ? null : new Blob([blob], { type }));
  text.hidden = !type.startsWith("text/");
  const isLong = blob.size > TEXT_SHOWN_BYTES_MAX;
  setText(text, text.hidden ? "" : (await blob.slice(0, TEXT_SHOWN_BYTES_MAX).text()) + (isLong ? "\n…" : ""));
  const digest = globalThis.crypto?.subtle ? await crypto.subtle.digest("SHA-256", await blob.arrayBuffer()) : null;
  const hex = digest && Array.from(new Uint8Array(digest), (byte) => byte.toString(16).padStart(2, "0")).join("");
  const name = /filename\*=UTF-8''(.+)$/.exec(response.headers.get("content-disposition") ?? "")?.[1];
  const fileName = name ? decodeURIComponent(name) : null;
  const warning = response.headers.get("x-warning");
  byId("extract-warnings").replaceChildren(...warningNotes(warning ? [warning] : []));
  setDetails(byId("extract-details"), [
    ["Name", fileName],
    ["Type", type],
    ["Size", bytes(blob.size)],
    ["Extracted by", response.node],
    ["SHA-256", hex ? code(hex, 16) : null],
  ]);
  showBlob(link, new Blob([blob], { type: "application/octet-stream" }));
  link.setAttribute("download", fileName ?? `recovered.${EXTENSIONS[type] ?? (type.startsWith("image/") ? type.slice(6).replace(/[^a-z0-9]/g, "") : "bin")}`);
  result.hidden = false;
  result.querySelector("h2").focus();
}

export function startExtract() {
  form.addEventListener("submit", onSubmit);
}
