// The Mark view: runs a batch (`batch.js`), shows a row for each recipient, and offers the
// downloads (`delivery.js`). Start at `mark`.

import { warningNotes, warningText } from "./api.js";
import { Batch, dropErasedCopies, unsavedCopies } from "./batch.js";
import { batchFile, deliveries, manifestFile, recipientFile } from "./delivery.js";
import { byId, errorNote, h, note, prose, setAttr, setText } from "./dom.js";
import { DropZone } from "./drop.js";
import { onErased } from "./erasure.js";
import { isSameFile } from "./files.js";
import { Gallery } from "./gallery.js";
import { saveBlob, showBlob, showImage } from "./image.js";
import { showBackupState } from "./last-backup.js";
import { Outcome, onSubmit, resultHead } from "./outcome.js";
import { dropFromList, hasRecipients, markListAsUsed, readRecipients, startRecipients, takeList } from "./recipients.js";
import { recordLine } from "./record.js";
import { cleanStorage, loadCopy } from "./storage.js";
import { isOwnNodeGone } from "./streams.js";
import { bytes, number, plural, shortList } from "./format.js";

/**
 * After Stop, the current copy may take this long. Its record may exist already, so it is worth a
 * wait.
 */
const STOP_GRACE_MS = 3000;
const ADVICE = "Send each recipient only their own file. Do not send the ZIP with all copies, or the manifest (the list of who gets which copy): both show the names of all recipients.";

const form = byId("mark-form");
const outcome = new Outcome(byId("mark-outcome"), { form });
const images = new DropZone(byId("mark-image"), takeList);
const gallery = new Gallery(byId("mark-photos"), removeImage);

/** The last batch while one of its images is still chosen, and otherwise null. */
let latest = null;

// ---- Running a batch ----

async function mark({ signal, progress, show }) {
  progress("Reading the list…");
  const { recipients } = await readRecipients(signal);
  const { title, format, background, metadata } = form.elements;
  const batch = new Batch(images.files, recipients, { title: title.value.trim(), format: format.value, background: background.value, metadata: metadata.value });
  const previous = latest;
  latest = batch;
  // The next images may be for other recipients, who must not get these too.
  images.markAsUsed();
  markListAsUsed();
  const failure = await runBatch(batch, show);
  // The copies must not wait for a node that hangs.
  showBackupState();
  // Without a plan, this batch does not know of the finished copies.
  if (!batch.layout && previous?.copies.length) latest = previous;
  show(...(await result(latest ?? batch, failure)));
}

/**
 * Makes the missing copies, and shows the progress. Returns a note on the error that ended the
 * batch early, or null.
 */
async function runBatch(batch, show) {
  const stop = new AbortController();
  const abort = new AbortController();
  const stopButton = h("button", { type: "button", id: "mark-stop" }, "Stop");
  stopButton.addEventListener("click", () => {
    setText(stopButton, "Stopping…");
    stop.abort();
    setTimeout(() => abort.abort(), STOP_GRACE_MS);
  });
  const bar = h("progress", { "aria-label": "Finished copies" });
  const text = h("p", { id: "mark-progress-text", class: "quiet note" });
  show(resultHead("Marking", stopButton), bar, text);
  // A stray key must not end a long batch.
  form.inert = true;
  let action = "prepare the copies";
  const chosen = batch.files;
  const showAllProgress = () => chosen.forEach((file) => gallery.showProgress(file, batch));
  let current = chosen[0];
  try {
    await batch.plan(stop.signal, (file) => setText(text, `Reading ${file.name}…`));
    showAllProgress();
    await batch.run({ stop: stop.signal, abort: abort.signal }, (file, recipient) => {
      gallery.showProgress(current, batch);
      current = file;
      const finished = batch.copies.length + batch.failed;
      action = `mark ${batch.pathOf(file)} for ${recipient.name}`;
      setText(text, `Marking copy ${number(finished + 1)} of ${number(batch.total)}: ${batch.pathOf(file)} for ${recipient.name}…`);
      setAttr(bar, "value", finished / batch.total);
    });
    return null;
  } catch (error) {
    return error.name === "AbortError" ? null : errorNote(action, error);
  } finally {
    showAllProgress();
    form.inert = false;
  }
}

// ---- The result ----

async function result(batch, failure) {
  const { copies, total } = batch;
  const failures = h("div", { id: "mark-failures" }, failure, ...batch.failures.map(({ file, rows, error }) => errorNote(`mark ${batch.pathOf(file)} for ${shortList(rows.map(({ recipient }) => recipient.name))}`, error)));
  if (!copies.length) return [resultHead("No copies"), summary(batch), skippedNote(batch), failures];
  const all = deliveries(batch);
  const rows = all.map((delivery) => recipientRow(delivery, batch.files.length));
  // The copies are in the browser, so they can be saved even if the node is gone.
  const downloading = new Outcome(h("div"), { worksOnAnyNode: true });
  /**
   * Returns a button that saves the file from `make`. That file has the copies of the deliveries in
   * `included`.
   */
  const downloadButton = (label, props, make, included) => {
    const click = () =>
      downloading.run("prepare the download", async ({ progress, show }) => {
        progress("Preparing the download…");
        const { blob, name } = await make();
        saveBlob(blob, name);
        for (const delivery of included) {
          for (const { copy } of delivery.files) copy.isDownloaded = true;
          rows[all.indexOf(delivery)].classList.add("downloaded");
        }
        show();
      });
    return h("button", { type: "button", ...props, click }, label);
  };
  for (const [index, delivery] of all.entries()) {
    if (delivery.name) rows[index].append(downloadButton("Download", { "aria-label": `Download ${delivery.name}` }, () => recipientFile(delivery), [delivery]));
  }
  const zipLabel = copies.length === total ? "Download all (ZIP)" : "Download what is finished (ZIP)";
  const zipButton = total > 1 ? downloadButton(zipLabel, { id: "mark-zip", class: "primary" }, () => batchFile(all, manifestFile(batch)), all) : null;
  return [
    resultHead("Marked copies", zipButton, downloadButton("Manifest (CSV)", { id: "mark-manifest" }, () => manifestFile(batch), [])),
    downloading.element,
    summary(batch),
    failures,
    h("div", { id: "mark-warnings" }, skippedNote(batch), unsavedNote(copies), ...warningsOf(copies)),
    h("p", { class: "quiet note" }, ADVICE),
    h("ul", { id: "mark-copies", class: "copies" }, ...rows),
    await comparison(batch),
  ];
}

function recipientRow({ recipient, files, isZip, isComplete, name }, imageCount) {
  const copies = files.map((file) => file.copy);
  const size = bytes(copies.reduce((sum, copy) => sum + copy.size, 0));
  const count = `${number(copies.length)} of ${plural(imageCount, "copy", "copies")}`;
  const line =
    isComplete && !isZip
      ? recordLine(recipient.for, `${name}, ${size}`, copies[0].record)
      : h("div", {}, h("strong", {}, recipient.for), h("p", { class: "quiet note" }, copies.length ? `${count}, ${size}` : count));
  const weak = copies.filter((copy) => copy.isWeak).length;
  const pill = (tone, text) => [" ", h("span", { class: `pill ${tone}` }, text)];
  line.firstChild.after(
    ...(isComplete ? [] : pill("bad", "incomplete")),
    ...(weak ? pill("warn", isZip ? plural(weak, "weak watermark") : "weak watermark") : []),
    ...(isComplete && !weak ? pill("good", isZip ? "strong watermarks" : "strong watermark") : []),
  );
  return h("li", { class: copies.length > 0 && copies.every((copy) => copy.isDownloaded) ? "downloaded" : null }, line);
}

function skippedNote({ skipped, pathOf }) {
  if (!skipped.length) return null;
  return note("warn", h("strong", {}, `${shortList(skipped.map(pathOf))}: `), "Skipped, because it is a marked copy. To mark a copy again, choose that file instead of its folder.");
}

/** Names the copies of earlier batches that would be lost with this page. */
function unsavedNote(copies) {
  const shown = new Set(copies);
  const earlier = unsavedCopies().filter((copy) => !shown.has(copy));
  if (!earlier.length) return null;
  const originals = shortList([...new Set(earlier.map((copy) => copy.original))]);
  return note("", `You have not downloaded ${plural(earlier.length, "earlier copy", "earlier copies")} of ${originals}. To get back to a batch, mark its images again, with the same recipients and options.`);
}

/** Returns a note for each different warning, with the images that it is about, if any. */
function warningsOf(copies) {
  const originals = new Map();
  for (const { original, warnings } of copies) {
    for (const warning of warnings.map(warningText)) originals.set(warning, (originals.get(warning) ?? new Set()).add(original));
  }
  const aboutImages = [...originals].map(([warning, names]) => note("warn", h("strong", {}, `${shortList([...names])}: `), ...prose(warning)));
  const aboutNode = new Map(copies.flatMap((copy) => copy.nodeWarnings).map((warning) => [warning.code, warning]));
  return [...aboutImages, ...warningNotes([...aboutNode.values()])];
}

function summary({ copies, total, failed, canContinue }) {
  const weak = copies.filter((copy) => copy.isWeak).length;
  const warned = copies.filter((copy) => copy.warnings.length && !copy.isWeak).length;
  const existing = copies.filter((copy) => copy.existed).length;
  const left = total - copies.length - failed;
  const parts = [
    `Marked ${number(copies.length)} of ${plural(total, "copy", "copies")}.`,
    failed && `${number(failed)} failed.`,
    existing && `${plural(existing, "is the copy that its recipient has", "are the copies that their recipients have")} already, with no new record.`,
    weak && `${plural(weak, "has", "have")} a weak watermark.`,
    warned && `${plural(warned, "has", "have")} a warning.`,
    left && `Stopped with ${number(left)} left.`,
    canContinue && copies.length && "Press Mark again to try the missing copies once more. The finished copies are kept.",
  ];
  let tone = weak || warned || !total ? "warn" : "good";
  if (failed || left) tone = "bad";
  return h("p", { id: "mark-summary", class: `message ${tone}` }, parts.filter(Boolean).join(" "));
}

/**
 * Returns a figure of the first copy, with a button that flips to its original. Returns null if the
 * copy is lost.
 */
async function comparison(batch) {
  const { recipient, slots, copies } = batch.rows.find((row) => row.copies.length);
  const [{ key }] = copies;
  // A download reports a lost copy, so no error is shown here.
  const blob = await loadCopy(key).catch(() => null);
  if (!blob) return null;
  const before = h("img", { id: "mark-before", class: "away", alt: "The original", decoding: "sync" });
  const after = showBlob(h("img", { id: "mark-after", alt: "The marked copy", decoding: "sync" }), blob);
  const copyCaption = `The copy for ${recipient.name}`;
  const caption = h("span", { id: "mark-shown", "aria-live": "polite" }, copyCaption);
  const flip = () => {
    after.classList.toggle("away");
    setText(caption, before.classList.toggle("away") ? copyCaption : "The original");
  };
  const button = h("button", { type: "button", id: "mark-flip", class: "small", click: flip }, "Flip");
  showImage(before, slots.find((slot) => slot.key === key).file, (isShown) => isShown || button.replaceWith("This browser cannot show the original."));
  return h("figure", { id: "mark-figure" }, h("div", { class: "frame flip" }, before, after), h("figcaption", {}, button, " ", caption));
}

const hasResult = () => byId("mark-summary") !== null;

/** Shows the result of the latest batch again, after something was taken out of it. */
function showRest() {
  const batch = latest;
  for (const file of images.files) gallery.showProgress(file, batch);
  // The copies are in the browser, so this needs no node.
  outcome.run("show the copies", async ({ show }) => show(...(await result(batch, null))), true);
}

function removeImage(file) {
  const hadResult = hasResult();
  images.set(images.files.filter((other) => other !== file));
  if (!hadResult || !latest) return;
  latest.keepFiles(images.files);
  showRest();
}

/** Removes an erased recipient from the copies, the result and the list. */
async function dropErased(name) {
  const names = await dropErasedCopies(name);
  if (!names.size) return;
  latest?.dropRecipients(names);
  if (latest && hasResult()) showRest();
  await dropFromList(names);
}

function onImagesChanged() {
  gallery.setFiles(images.files);
  // A title belongs to the images of its batch.
  const { title } = form.elements;
  const isOfLatest = (file) => latest.files.some((other) => isSameFile(file, other));
  if (!latest || images.files.some(isOfLatest)) return;
  if (title.value.trim() === latest.options.title) title.value = "";
  latest = null;
}

export function startMark() {
  cleanStorage();
  startRecipients();
  onErased(dropErased);
  form.addEventListener("input", ({ target }) => {
    if (target === images.input) onImagesChanged();
    else gallery.clearProgress();
    // Without the node, the button Mark cannot bring the finished copies back.
    if (latest && isOwnNodeGone()) showRest();
  });
  // Images and a list may be dropped anywhere in the view.
  byId("view-mark").addEventListener("drop", ({ target, dataTransfer }) => {
    if (!form.inert && !images.zone.contains(target)) images.accept(dataTransfer);
  });
  addEventListener("beforeunload", (event) => {
    if (form.inert || unsavedCopies().length) event.preventDefault();
  });
  onSubmit(form, async () => {
    if (isOwnNodeGone()) return;
    outcome.clear();
    const failure = await images.check().catch((error) => error);
    if (failure) outcome.run("check the files", () => Promise.reject(failure));
    else if (!images.file) outcome.reject("Choose an image first.", form.elements.file);
    else if (!hasRecipients()) outcome.reject("Name at least one recipient.", form.elements.names);
    else outcome.run("read the list of recipients", mark);
  });
}
