// The Mark view: creates a watermarked copy of each image for each recipient. Start at `mark`.

import { requestJson, newId, showBusy, showMissing, showError, warningNotes } from "./api.js";
import { byId, h, setText, withLocked } from "./dom.js";
import { dropZone } from "./drop.js";
import { fromBase64, showBlob, showImage } from "./image.js";
import { recordLine } from "./records.js";
import { bytes, list, number, plural, sentence } from "./format.js";
import { zip } from "./zip.js";

const RECIPIENT_CHARS_MAX = 48;
// File systems allow 255 bytes. The rest is for a number and the extension.
const STEM_BYTES_MAX = 240;
/** Errors that would repeat for the image's other recipients. */
const IMAGE_ERRORS = ["not_an_image", "too_large", "image_too_small", "cannot_mark", "unreadable"];

const form = byId("mark-form");
const message = byId("mark-message");
const result = byId("mark-result");
const progress = byId("mark-progress");
const summary = byId("mark-summary");
const zipButton = byId("mark-zip");
const zipMessage = byId("mark-zip-message");
const [before, after] = [byId("mark-before"), byId("mark-after")];

/** The record ids of each file, by recipient and options. A second press of the button makes no new records. */
const ids = new WeakMap();
/** The shown copies as `{name, blob, isWeak, hasWarnings}`, by their name in upper case. */
const copies = new Map();

const images = dropZone(byId("mark-image"), clear);

function clear() {
  copies.clear();
  for (const link of result.querySelectorAll("a")) showBlob(link, null);
  for (const id of ["mark-copies", "mark-failures"]) byId(id).replaceChildren();
  for (const element of [message, result, summary, zipButton, zipMessage, byId("mark-figure")]) element.hidden = true;
  byId("mark-empty").hidden = false;
}

function showResult() {
  byId("mark-empty").hidden = true;
  result.hidden = false;
}

async function mark(submit) {
  submit.preventDefault();
  const { names, title, format, background, keep_metadata } = form.elements;
  const { files } = images;
  const recipients = [...new Set(names.value.split(/[\n,]/).map((name) => name.trim()))].filter(Boolean);
  if (!files.length) return showMissing(message, "Choose an image first.", form.elements.file);
  if (!recipients.length) return showMissing(message, "Name at least one recipient.", names);
  const options = { title: title.value.trim(), format: format.value, background: background.value, keep_metadata: keep_metadata.checked };
  clear();
  await withLocked(form, async () => {
    Object.assign(progress, { max: files.length * recipients.length, value: 0, hidden: false });
    const { failed, isStopped } = await markAll(files, recipients, options);
    progress.hidden = true;
    showSummary(progress.max, failed);
    if (isStopped) return;
    message.hidden = true;
    result.querySelector("h2").focus();
  });
}

/** Returns true if the cluster is unavailable or denies access, so that no other image can succeed. */
const stopsBatch = (error) => error.name === "AbortError" || error.code === "unreachable" || [401, 403, 429, 503].includes(error.status);

/** Makes the copies one by one. Returns how many failed, and whether an error stopped the batch. */
async function markAll(files, recipients, options) {
  let failed = 0;
  for (const file of files) {
    const waiting = [...recipients];
    while (waiting.length) {
      const recipient = waiting.shift();
      progress.value = copies.size + failed;
      showBusy(message, `Marking copy ${progress.value + 1} of ${progress.max}: ${file.name} for ${recipient}…`);
      try {
        showCopy(file, recipient, await requestCopy(file, { for: recipient, ...options }));
      } catch (error) {
        if (stopsBatch(error)) {
          showError(message, `mark ${file.name} for ${recipient}`, error);
          return { failed, isStopped: true };
        }
        const affected = [recipient, ...(IMAGE_ERRORS.includes(error.code) ? waiting.splice(0) : [])];
        failed += affected.length;
        const failure = h("li");
        showError(failure, `mark ${file.name} for ${list(affected)}`, error);
        byId("mark-failures").append(failure);
        showResult();
      }
    }
  }
  return { failed, isStopped: false };
}

async function requestCopy(file, fields) {
  if (!ids.has(file)) ids.set(file, new Map());
  const [fileIds, key] = [ids.get(file), JSON.stringify(fields)];
  if (!fileIds.has(key)) fileIds.set(key, newId());
  const data = new FormData();
  data.set("file", file);
  for (const [name, value] of Object.entries(fields)) if (value) data.set(name, value);
  const headers = { Accept: "application/json", "Idempotency-Key": fileIds.get(key) };
  try {
    return await requestJson("/api/mark", { method: "POST", body: data, headers });
  } catch (error) {
    if (error.code === "idempotency_conflict") fileIds.delete(key);
    throw error;
  }
}

function showCopy(file, recipient, { image_b64, media_type, record, robustness, warnings, durability }) {
  const blob = fromBase64(image_b64, media_type);
  const name = copyName(file.name, recipient, media_type);
  const isWeak = robustness !== "strong";
  if (durability !== "quorum") warnings.push("only one node has the record, until it reaches a quorum");
  if (!copies.size) showComparison(file, blob, recipient);
  copies.set(name.toUpperCase(), { name, blob, isWeak, hasWarnings: warnings.length > 0 });
  const link = h("a", { class: "button", download: name, "aria-label": `Download ${name}` }, "Download");
  showBlob(link, blob);
  const line = recordLine(recipient, `${name}, ${bytes(blob.size)}`, record);
  line.firstChild.after(" ", h("span", { class: `pill ${isWeak ? "warn" : "good"}` }, `${robustness} watermark`));
  byId("mark-copies").append(h("li", {}, line, link, ...warningNotes(warnings)));
  showResult();
}

/** Returns a name such as `photo.press.jpg` that no other copy has, even if case is ignored. */
function copyName(file, recipient, type) {
  const safe = [...recipient.normalize()].slice(0, RECIPIENT_CHARS_MAX).join("").replace(/[^\p{L}\p{N}\-_.@+]/gu, "_");
  const [, base, old] = /^\.*(.*?)(?:\.([^.]*))?$/s.exec(file.normalize().replace(/[\p{Cc}/\\:*?"<>|]/gu, "_"));
  const chars = [...(base || "image")];
  while (new TextEncoder().encode(`${chars.join("")}.${safe}`).length > STEM_BYTES_MAX) chars.pop();
  const jpeg = /^(jpe?g?|jfif)$/i.test(old) ? old : "jpg";
  const extension = type === "image/jpeg" ? jpeg : type.replace("image/", "");
  for (let n = 1; ; n += 1) {
    const name = `${chars.join("")}.${safe}${n > 1 ? `-${n}` : ""}.${extension}`;
    if (!copies.has(name.toUpperCase())) return name;
  }
}

function showSummary(total, failed) {
  const count = (property) => [...copies.values()].filter((copy) => copy[property]).length;
  const [weak, warned, left] = [count("isWeak"), count("hasWarnings"), total - copies.size - failed];
  const parts = [
    `Marked ${number(copies.size)} of ${plural(total, "copy", "copies")}.`,
    failed && `${number(failed)} failed.`,
    weak && `${plural(weak, "has", "have")} a weak watermark.`,
    warned && `${plural(warned, "has", "have")} a warning.`,
    left && `Stopped with ${number(left)} left. Press Mark to continue.`,
  ];
  setText(summary, parts.filter(Boolean).join(" "));
  summary.className = `message ${failed || left ? "bad" : weak || warned ? "warn" : "good"}`;
  summary.hidden = false;
  zipButton.hidden = copies.size < 2;
}

async function downloadZip() {
  const link = byId("mark-zip-link");
  showBusy(zipMessage, "Creating the ZIP file…");
  zipButton.disabled = true;
  try {
    showBlob(link, await zip([...copies.values()]));
    link.click();
    zipMessage.hidden = true;
  } catch (error) {
    setText(zipMessage, `Could not create the ZIP file. ${sentence(error.message)} Download the copies one by one, or mark fewer images.`);
    zipMessage.className = "message bad";
  }
  zipButton.disabled = false;
}

function showComparison(original, copy, recipient) {
  showImage(before, original, (isShown) => {
    byId("mark-flip").hidden = !isShown;
    byId("mark-no-original").hidden = isShown;
  });
  showBlob(after, copy);
  flip(true, recipient);
  byId("mark-figure").hidden = false;
}

/** Shows the copy or the original, in the same place. */
function flip(toCopy, recipient = after.dataset.for) {
  after.dataset.for = recipient;
  before.classList.toggle("away", toCopy);
  after.classList.toggle("away", !toCopy);
  setText(byId("mark-shown"), toCopy ? `The copy for ${recipient}` : "The original");
}

export function startMark() {
  form.addEventListener("submit", mark);
  zipButton.addEventListener("click", downloadZip);
  byId("mark-flip").addEventListener("click", () => flip(after.classList.contains("away")));
}
