// The Extract view: recovers the secret from a stego image.

import { request, warningNotes } from "./api.js";
import { byId, code, facts, h } from "./dom.js";
import { DropZone } from "./drop.js";
import { IMAGE_TYPES, downloadLink, showBlob } from "./image.js";
import { Outcome, onSubmit, resultHead } from "./outcome.js";
import { SEND_AGAIN, notFoundAdvice, withPlainSizes, wrappedImageAdvice } from "./secrets.js";
import { sha256 } from "./sha256.js";
import { bytes } from "./format.js";

const TEXT_SHOWN_BYTES_MAX = 16_384;
const EXTENSIONS = { "text/plain": "txt", "image/jpeg": "jpg", "image/svg+xml": "svg", "application/pdf": "pdf", "application/zip": "zip", "application/x-tar": "tar" };

const form = byId("extract-form");
const outcome = new Outcome(byId("extract-outcome"), { form });
const stego = new DropZone(byId("extract-image"));

/** Returns an element that shows the secret, or null if it is neither an image nor a text. */
async function preview(blob, type) {
  // Only use the embedded file's own type for images, which cannot run code.
  if (IMAGE_TYPES.includes(type)) return showBlob(h("img", { id: "extracted-image", alt: "The extracted image" }), new Blob([blob], { type }));
  if (!type.startsWith("text/")) return null;
  const text = await blob.slice(0, TEXT_SHOWN_BYTES_MAX).text();
  return h("pre", { id: "extracted-text", tabindex: 0 }, blob.size > TEXT_SHOWN_BYTES_MAX ? `${text}\n…` : text);
}

/**
 * Throws `error` again, with advice that can recover a secret. The node's own advice is to convert a
 * file, which would destroy it.
 */
async function advise(error) {
  if (error.code === "no_payload" && error.details.payload_version === undefined) throw new Error(`${notFoundAdvice(form.elements.passphrase.value !== "")} If this image is a marked copy, the Trace view reads its watermark.`);
  if (error.code === "not_an_image") throw new Error((await wrappedImageAdvice(stego.file)) ?? `This file is not an image, or it is incomplete. ${SEND_AGAIN}`);
  throw withPlainSizes(error);
}

async function extract({ signal, progress, show }) {
  progress("Extracting the secret…");
  const body = new FormData();
  body.set("file", stego.file);
  if (form.elements.passphrase.value) body.set("passphrase", form.elements.passphrase.value);
  const response = await request("/api/v1/extract", { method: "POST", body, signal, headers: { Accept: "application/octet-stream" } }).catch(advise);
  const blob = new Blob([await response.blob()], { type: "application/octet-stream" });
  const type = (response.headers.get("x-recovered-mime") ?? blob.type).split(";")[0].trim();
  const encodedName = /filename\*=UTF-8''(.+)$/.exec(response.headers.get("content-disposition") ?? "")?.[1];
  const name = encodedName ? decodeURIComponent(encodedName) : null;
  const extension = EXTENSIONS[type] ?? (type.startsWith("image/") ? type.slice("image/".length).replace(/[^a-z0-9]/g, "") : "bin");
  const warning = response.headers.get("x-warning");
  const digest = await sha256(blob);
  const shown = await preview(blob, type);
  show(
    resultHead("Extracted", downloadLink("extracted-download", "Download the file", blob, name ?? `recovered.${extension}`)),
    ...warningNotes(warning ? [warning] : []),
    shown,
    facts([
      ["Name", name],
      ["Type", type],
      ["Size", bytes(blob.size)],
      ["Extracted by", response.node],
      ["SHA-256", code(digest, 16)],
    ]),
  );
}

export function startExtract() {
  onSubmit(form, () => {
    if (stego.file) outcome.run("extract a secret", extract);
    else outcome.reject("Choose an image first.", form.elements.file);
  });
}
