// The Mark view: runs a batch (`batch.js`), shows a row for each recipient, and offers the downloads
// (`delivery.js`). Start at `mark`.

import { showBusy, showMissing, showError, warningText } from "./api.js";
import { Batch } from "./batch.js";
import { batchFile, deliveries, manifestFile, recipientFile } from "./delivery.js";
import { byId, h, setAttr, setText, withLocked } from "./dom.js";
import { dropZone } from "./drop.js";
import { saveBlob, showBlob, showImage } from "./image.js";
import { addressNote, hasRecipients, readRecipients, startRecipients } from "./recipients.js";
import { recordLine } from "./records.js";
import { cleanStorage, loadCopy } from "./storage.js";
import { bytes, number, plural, shortList } from "./format.js";

/** After Stop, the current copy may take this long. Its record may exist already, so it is worth a wait. */
const STOP_GRACE_MS = 3000;
/** While a batch runs, the rows are drawn this often. */
const REDRAW_INTERVAL_MS = 500;

const form = byId("mark-form");
const message = byId("mark-message");
const result = byId("mark-result");
const progress = byId("mark-progress");
const stopButton = byId("mark-stop");
const summary = byId("mark-summary");
const downloadMessage = byId("mark-zip-message");
const before = byId("mark-before");
const after = byId("mark-after");

/** The batch whose copies are shown, or null. */
let batch = null;
/** The elements of each recipient's row, in the order of `batch.rows`. */
let rows = [];
/** Stops the running batch. Null if none runs. */
let stopBatch = null;

const images = dropZone(byId("mark-image"), () => (message.hidden = true));

const allDeliveries = () => deliveries(batch.rows, batch.files.length);

// ---- Running a batch ----

async function mark(submit) {
  submit.preventDefault();
  if (!images.file) return showMissing(message, "Choose an image first.", form.elements.file);
  if (!hasRecipients()) return showMissing(message, "Name at least one recipient.", form.elements.names);
  await withLocked(form, async () => {
    const stop = new AbortController();
    const abort = new AbortController();
    setRunning(() => {
      stop.abort();
      setTimeout(() => abort.abort(), STOP_GRACE_MS);
    });
    const redraw = setInterval(showBatch, REDRAW_INTERVAL_MS);
    const earlier = batch;
    await runBatch({ stop: stop.signal, abort: abort.signal });
    clearInterval(redraw);
    if (batch) await showComparison();
    setRunning(null);
    // If the list was rejected, the earlier copies stay. Their summary would look like a new success.
    summary.hidden = batch === earlier;
    if (!summary.hidden && message.hidden) result.querySelector("h2").focus();
  });
}

/** Parses the list, makes the missing copies, and shows the error that ends the batch early. */
async function runBatch(signals) {
  const { title, format, background, metadata } = form.elements;
  const options = { title: title.value.trim(), format: format.value, background: background.value, metadata: metadata.value };
  let action = "read the list of recipients";
  try {
    showProgress("Reading the list…", null);
    const next = new Batch(images.files, await readRecipients(signals.stop), options);
    action = "prepare the copies";
    await next.plan(signals.stop, (file) => showProgress(`Reading ${file.name}…`, null));
    replaceBatch(next);
    await batch.run(signals, (file, recipient) => {
      const finished = batch.copies.length + batch.failed;
      action = `mark ${file.name} for ${recipient.name}`;
      showProgress(`Marking copy ${number(finished + 1)} of ${number(batch.total)}: ${file.name} for ${recipient.name}…`, finished / batch.total);
    });
  } catch (error) {
    showError(message, action, error);
  }
}

/** Switches the view to a running batch that `stop` ends. Null switches back. */
function setRunning(stop) {
  stopBatch = stop;
  byId("mark-running").hidden = !stop;
  if (stop) {
    for (const element of [message, downloadMessage, summary]) element.hidden = true;
    setText(stopButton, "Stop");
    // The focus would otherwise stay in the locked form. Stop does not get it, because a second
    // press of Enter would end the batch.
    byId("mark-running").focus();
  }
  showBatch();
}

/** @param {number|null} share of the finished copies; null if it is unknown. */
function showProgress(text, share) {
  setText(byId("mark-progress-text"), text);
  setAttr(progress, "value", share);
}

// ---- The result ----

function replaceBatch(next) {
  batch = next;
  rows = batch.rows.map((_, index) => {
    const text = h("div");
    const button = h("button", { type: "button", click: () => downloadFor(index) }, "Download");
    return { element: h("li", {}, text, button), text, button, shown: null };
  });
  byId("mark-copies").replaceChildren(...rows.map((row) => row.element));
  byId("mark-figure").hidden = true;
  byId("mark-empty").hidden = true;
  result.hidden = false;
  showBatch();
}

function showBatch() {
  if (!batch) return;
  allDeliveries().forEach((delivery, index) => showRow(rows[index], delivery));
  const { copies } = batch;
  byId("mark-failures").replaceChildren(...batch.failures.map(failureItem));
  byId("mark-warnings").replaceChildren(...warningItems(copies));
  showSummary(copies);
  byId("mark-manifest").hidden = stopBatch !== null || !copies.length;
  byId("mark-zip").hidden = stopBatch !== null || !copies.length || batch.total === 1;
  setText(byId("mark-zip"), copies.length === batch.total ? "Download all (ZIP)" : "Download what is finished (ZIP)");
}

function showRow(row, { recipient, files, isZip, isComplete, name }) {
  const copies = files.map((file) => file.copy);
  const isDownloaded = copies.length > 0 && copies.every((copy) => copy.isDownloaded);
  // Draw only what has changed, so that a button in the row keeps the focus.
  const state = `${copies.length} ${isDownloaded} ${stopBatch !== null}`;
  if (row.shown === state) return;
  row.shown = state;

  const size = bytes(copies.reduce((sum, copy) => sum + copy.size, 0));
  const count = `${number(copies.length)} of ${plural(batch.files.length, "copy", "copies")}`;
  const line =
    isComplete && !isZip
      ? recordLine(recipient.name, `${name}, ${size}`, copies[0].record)
      : h("div", {}, h("strong", {}, recipient.name), h("p", { class: "quiet note" }, copies.length ? `${count}, ${size}` : count));
  const weak = copies.filter((copy) => copy.isWeak).length;
  const pill = (tone, text) => [" ", h("span", { class: `pill ${tone}` }, text)];
  line.firstChild.after(
    addressNote(recipient) ?? "",
    ...(!isComplete && !stopBatch ? pill("bad", "incomplete") : []),
    ...(weak ? pill("warn", isZip ? plural(weak, "weak watermark") : "weak watermark") : []),
    ...(isComplete && !weak ? pill("good", isZip ? "strong watermarks" : "strong watermark") : []),
    ...(isDownloaded ? pill("", "downloaded") : []),
  );
  row.text.replaceChildren(line);
  row.button.hidden = !isComplete && (!copies.length || stopBatch !== null);
  setAttr(row.button, "aria-label", name ? `Download ${name}` : null);
}

function failureItem({ file, names, error }) {
  const item = h("li");
  showError(item, `mark ${file.name} for ${shortList(names)}`, error);
  return item;
}

/** Returns an item for each different warning, with the images that it is about. */
function warningItems(copies) {
  const originals = new Map();
  for (const { original, warnings } of copies) {
    for (const warning of warnings.map(warningText)) originals.set(warning, (originals.get(warning) ?? new Set()).add(original));
  }
  return [...originals].map(([warning, names]) => h("li", { class: "message warn" }, h("strong", {}, `${shortList([...names])}: `), warning));
}

function showSummary(copies) {
  const { total, failed } = batch;
  const weak = copies.filter((copy) => copy.isWeak).length;
  const warned = copies.filter((copy) => copy.warnings.length).length;
  const left = total - copies.length - failed;
  const parts = [
    `Marked ${number(copies.length)} of ${plural(total, "copy", "copies")}.`,
    failed && `${number(failed)} failed.`,
    weak && `${plural(weak, "has", "have")} a weak watermark.`,
    warned && `${plural(warned, "has", "have")} a warning.`,
    left && `Stopped with ${number(left)} left. Press Mark to continue.`,
    failed && !left && copies.length && "Correct or leave out what failed, and press Mark again: finished copies are kept.",
  ];
  setText(summary, parts.filter(Boolean).join(" "));
  summary.className = `message ${failed || left ? "bad" : weak || warned ? "warn" : "good"}`;
}

/** Shows the first copy, and a button that flips to its original. */
async function showComparison() {
  const row = batch.rows.find((row) => row.copies.length);
  const copy = row?.copies[0];
  // A download reports a lost copy, so no error is shown here.
  const blob = copy && (await loadCopy(copy.key).catch(() => null));
  if (!blob) return;
  showImage(before, row.slots.find((slot) => slot.key === copy.key).file, (isShown) => {
    byId("mark-flip").hidden = !isShown;
    byId("mark-no-original").hidden = isShown;
  });
  showBlob(after, blob);
  flip(true, row.recipient.name);
  byId("mark-figure").hidden = false;
}

/** Shows the copy or the original, in the same place. */
function flip(toCopy, recipient = after.dataset.for) {
  after.dataset.for = recipient;
  before.classList.toggle("away", toCopy);
  after.classList.toggle("away", !toCopy);
  setText(byId("mark-shown"), toCopy ? `The copy for ${recipient}` : "The original");
}

// ---- Downloads ----

/** Saves the file that `pending` resolves to. It contains the copies of the deliveries in `included`. */
async function download(pending, included) {
  showBusy(downloadMessage, "Preparing the download…");
  try {
    const { blob, name } = await pending;
    saveBlob(blob, name);
    for (const { copy } of included.flatMap((delivery) => delivery.files)) copy.isDownloaded = true;
    downloadMessage.hidden = true;
    showBatch();
  } catch (error) {
    showError(downloadMessage, "prepare the download", error);
  }
}

function downloadFor(index) {
  const delivery = allDeliveries()[index];
  download(recipientFile(delivery), [delivery]);
}

function downloadAll() {
  const all = allDeliveries();
  download(batchFile(all), all);
}

export function startMark() {
  cleanStorage();
  startRecipients();
  form.addEventListener("submit", mark);
  stopButton.addEventListener("click", () => {
    setText(stopButton, "Stopping…");
    stopBatch();
  });
  byId("mark-zip").addEventListener("click", downloadAll);
  byId("mark-manifest").addEventListener("click", () => download(manifestFile(allDeliveries()), []));
  byId("mark-flip").addEventListener("click", () => flip(after.classList.contains("away")));
  addEventListener("beforeunload", (event) => {
    if (stopBatch || batch?.copies.some((copy) => !copy.isDownloaded)) event.preventDefault();
  });
}
