// The Trace view: shows a card for each image in a leak, with its own verdict. The changes to the
// image and the scores of its copies are folded away. Start at `trace`.

import { request, warningNotes } from "./api.js";
import { byId, code, facts, h, note, svg } from "./dom.js";
import { DropZone } from "./drop.js";
import { onErased } from "./erasure.js";
import { saveBlob, showImage } from "./image.js";
import { traceRequest, traceWithOriginals } from "./originals.js";
import { Outcome, onSubmit, resultHead } from "./outcome.js";
import { recordDetails, recordLine } from "./record.js";
import { mustReadStale } from "./streams.js";
import { list, plural, sentence } from "./format.js";

/**
 * A screenshot can show more than the marked image. At most this much is drawn on each side of
 * the image, relative to its size.
 */
const MARGIN_MAX = 0.25;
/** The table lists this many of the best scores, and every named copy. */
const SCORES_SHOWN = 5;
/** A name with a higher chance of a forged pattern gets a warning. */
const CHANCE_MIN = 1e-9;
/**
 * A lower similarity gets a warning, as on the command line. This is the lowest value that is
 * rounded to 80 %.
 */
const SIMILARITY_WARNED = 0.795;
const BLIND_CAVEAT = "Without the original, the check for forgeries was skipped. Add the original before you accuse anybody.";

/**
 * The verdict on an image without a name, by the kind of its lead. The first kind that it has
 * decides.
 */
const LEAD_VERDICTS = {
  forgery: "A mismatch, not proof",
  unconfirmed: "A lead, not proof",
  unrecorded: "A lead, not proof",
  original: "This is the original, not a copy",
};

const form = byId("trace-form");
const outcome = new Outcome(byId("trace-outcome"), { form });
const upload = new DropZone(byId("trace-image"));
const originals = new DropZone(byId("trace-original"));

/** The `query` of the shown response, the originals that were `sent` with it, and whether any were chosen. */
let shown = null;

async function trace({ signal, progress, show }) {
  const query = { file: upload.file, isStale: mustReadStale(), signal, progress };
  await originals.check();
  const { response, sent, notes } = await traceWithOriginals(query, originals.files);
  signal.throwIfAborted();
  shown = { query, sent, hasOriginals: originals.files.length > 0 };
  show(...result(response, notes));
}

/** Saves the report. The node traces the same files again for it. */
async function saveReport({ signal, progress, show }) {
  progress("Writing the report…");
  const { query, sent } = shown;
  const response = await request(...traceRequest("/api/v1/report", "text/html", { ...query, signal: AbortSignal.any([signal, query.signal]) }, sent));
  saveBlob(await response.blob(), `${query.file.name.replace(/\.[^.]*$/, "")}.report.html`);
  show();
}

// ---- The whole result ----

const nameOf = (copy) => copy.for ?? "an erased recipient";
const percent = (share) => `${Math.round(share * 100)} %`;
const namesIn = ({ records }) => [...new Set(records.filter(({ mark }) => mark).map(({ mark }) => nameOf(mark)))];

const isParent = (parent, child) => child.mark?.parents?.some(({ id }) => id === parent.mark?.id) ?? false;

/**
 * Returns the findings of a response, with the `records`, `images` and `leads` that their indexes
 * stand for.
 */
function findings(response) {
  const resolve = (finding, field) => finding[field].map((index) => response[field][index]);
  return response.findings.map((finding) => ({ headline: finding.headline, needsOriginal: finding.remedy === "add_original", records: resolve(finding, "records"), images: resolve(finding, "images"), leads: resolve(finding, "leads") }));
}

/**
 * Returns the `heading` and the `explanation` above the cards. They name nobody: the cards do that.
 */
function overview(all, { ledger_empty, match, remedy }) {
  if (ledger_empty) return { heading: "The ledger is empty", explanation: "This cluster has no record of any copy. Check that this is the right cluster and data directory, or restore a backup." };
  if (!all.length) {
    const advice = remedy === "add_original" && !shown.hasOriginals ? "Add your unmarked original. If" : "If";
    return { heading: "Not found", explanation: `No marked image was found. ${advice} the leak shows more than your image, cut off the rest. Try the largest and least changed version that you can get. A recipient may still have leaked the image.` };
  }
  const traced = all.filter((finding) => namesIn(finding).length).length;
  if (!traced) return { heading: "Nobody is named", explanation: "" };
  const others = all.length > traced ? `, ${plural(all.length - traced, "other finding")}` : "";
  // For any other file, each card has the node's words for this.
  const explanation = match === "exact" ? "A name says whose watermark an image has, not who leaked it." : "";
  return { heading: `${plural(traced, "image")} traced${others}`, explanation };
}

function result(response, notes) {
  const all = findings(response);
  const { heading, explanation } = overview(all, response);
  const reporting = new Outcome(h("div"));
  const click = () => reporting.run("write the report", saveReport);
  const { file_record } = response;
  const claim = file_record?.mark ? "Not proof: a record lists this exact file, but the watermark does not confirm it" : "This exact file";
  return [
    resultHead(heading, h("button", { type: "button", id: "trace-report", class: "primary", "data-needs": "own-node", click }, "Download the report")),
    h("p", { class: "quiet" }, explanation + (shown.query.isStale ? " Too few nodes reach each other now, so the newest records may be missing." : "")),
    reporting.element,
    h("div", { id: "trace-warnings" }, ...warningNotes(response.warnings), ...notes.map((text) => note("", text))),
    h("div", { id: "trace-images" }, ...all.map((finding) => card(finding, response))),
    file_record ? h("ul", { id: "trace-records", class: "copies" }, recordItem(file_record, `${claim}: ${describe(file_record, [])}`)) : null,
    facts([["SHA-256 of the file", code(response.sha256, 16)]]),
  ];
}

// ---- The card of one image ----

function card(finding, response) {
  const { images, records } = finding;
  const isProved = records.length > 0;
  const leads = finding.leads.filter(({ kind }) => kind !== "original" || decidingKind(finding) !== "original");
  const head = h("div", {}, h("h3", {}, titleOf(finding)), h("h4", { class: `verdict ${isProved ? "good" : "warn"}` }, verdictOn(finding)));
  return h(
    "article",
    { class: isProved ? "traced proved" : "traced" },
    h("div", { class: "traced-head" }, head, images.length && response.size ? locator(images, response.size) : null),
    ...(isProved ? evidence(finding, response) : []),
    leads.length ? h("ul", { class: "copies leads" }, ...leads.map((lead) => leadItem(lead, isProved))) : null,
    images.length || isProved ? details(finding) : null,
  );
}

function titleOf({ images, records, leads }) {
  const untitled = "Image without a title";
  if (images.length) return list([...new Set(images.map((image) => image.title ?? untitled))]);
  if (records.length) return records[0].mark?.title ?? untitled;
  const [{ kind, record }] = leads;
  if (!record) return "An unknown image";
  const title = record.mark?.title ?? untitled;
  // The file has a watermark of that image, but the image itself was not found in it.
  return kind === "forgery" || kind === "unconfirmed" ? `A watermark of ${title}` : title;
}

/** Returns the kind of lead that a finding's heading states, if any. */
function decidingKind({ headline, records, leads }) {
  return headline || records.length ? undefined : Object.keys(LEAD_VERDICTS).find((kind) => leads.some((lead) => lead.kind === kind));
}

/** Returns a finding's heading. */
function verdictOn(finding) {
  const { headline, images, records } = finding;
  if (headline) return headline[0].toUpperCase() + headline.slice(1);
  if (records.length) return "Created by this cluster, without a recipient";
  const kind = decidingKind(finding);
  if (kind) return LEAD_VERDICTS[kind];
  // The node's lead below says why.
  return images.length ? "Recognised, but without a name" : "Only similar to a known image";
}

/** Returns what a reader must know before acting on the names: their records, and the limits. */
function evidence({ images, records, needsOriginal }, response) {
  const isExact = response.match === "exact" && records.some((record) => record.stego_sha256 === response.sha256);
  const isUnchecked = needsOriginal && !images.some((image) => image.detection === "informed");
  return [
    isUnchecked && !isExact ? note("warn", BLIND_CAVEAT) : null,
    facts([["Changes", isExact ? "none, this is the exact file" : images.length ? changes(images[0].view) : null]]),
    h("ul", { class: "copies" }, ...records.map((record) => recordItem(record, describe(record, records)))),
    ...(isExact ? [] : [...new Set(images.flatMap((image) => image.proves ?? []))].map((text) => h("p", { class: "proves" }, sentence(text)))),
    ...(records.some(({ mark }) => mark) ? [] : [h("p", { class: "note" }, "Use Extract to recover its secret.")]),
    ...(isExact && records.length === 1 ? [] : [...new Set(images.flatMap((image) => limits(image, needsOriginal)))].map((text) => note("warn", text))),
  ];
}

/** Returns a sentence for each reason to doubt the names of an image. */
function limits({ scores, detection, similarity }, needsOriginal) {
  const isBlind = needsOriginal && detection === "blind";
  // The periodic pattern can be forged, so say what a name is worth without it.
  const weak = scores.filter((score) => score.named && score.chance_if_forged > CHANCE_MIN);
  const advice = isBlind ? " Add the original for stronger evidence." : "";
  const texts = weak.map((score) => `The evidence for ${nameOf(score)} partly relies on the watermark’s periodic pattern, the part that can be forged. This is no sign of a forgery, but the name is less certain.${advice}`);
  for (const score of scores.filter((score) => score.marked_share !== undefined)) {
    texts.push(`Only about ${percent(score.marked_share)} of the image carries the watermark for ${nameOf(score)}.`);
  }
  if (similarity < SIMILARITY_WARNED) {
    const consequence = isBlind ? "Add the original to confirm the name before you act on it." : "The recipient is named only for the part that matches.";
    texts.push(`Only ${percent(similarity)} of it matches the recorded image. ${consequence}`);
  } else if (isBlind && shown.hasOriginals) {
    texts.push("It was not compared with its original.");
  }
  return texts;
}

/** Describes a record. If its parent is one of `named`, says that it was marked again. */
function describe(record, named) {
  const { mark, method } = record;
  if (!mark) return `Created with the method ${method}`;
  const parents = named.filter((other) => isParent(other, record)).map((parent) => nameOf(parent.mark));
  return parents.length ? `The copy for ${list(parents)}, marked again for ${nameOf(mark)}` : `The copy for ${nameOf(mark)}`;
}

function recordItem(record, what) {
  const created = new Date(record.time_ms).toLocaleDateString("en-GB", { dateStyle: "medium" });
  return h("li", {}, recordLine(what, created, record));
}

/** @param {boolean} isBesideName true if somebody is named for the same image. */
function leadItem({ kind, message, mark, record }, isBesideName) {
  const explanation = h("p", { class: "note" }, sentence(message), ...(mark && !record ? [" Watermark ", code(mark)] : []));
  // Without a name, the card's heading says this.
  const label = isBesideName ? `Also in this image. ${kind === "forgery" ? "Mismatch" : "Lead"}, not proof` : null;
  // The record of a similar image stands only for that image, so its recipient is not shown.
  if (kind !== "unconfirmed" && kind !== "forgery") return h("li", {}, h("div", {}, h("strong", {}, label), explanation));
  const name = nameOf(record.mark);
  const subject = kind === "forgery" ? `No evidence against the recipient: the watermark of the copy for ${name} is in a different image, so somebody may have copied it there` : `Unconfirmed: the copy for ${name}`;
  const line = recordLine(label, subject, record);
  line.firstChild.after(explanation);
  return h("li", {}, line);
}

/** Draws the traced file, and outlines the images of one finding in it. */
function locator(images, [width, height]) {
  const file = svg("image", { width, height, preserveAspectRatio: "none" });
  showImage(file, shown.query.file, (isShown) => isShown || file.remove());
  const outlines = images.map((image) => svg("polygon", { points: image.outline }));
  return svg("svg", { class: "locator", viewBox: `0 0 ${width} ${height}`, role: "img", "aria-label": "The position of this image in the traced file" }, svg("rect", { width, height }), file, ...outlines);
}

// ---- The details of a card ----

function details({ images, records }) {
  const sections = images.flatMap((image) => [images.length > 1 ? h("h5", {}, image.title ?? "Image without a title") : null, ...imageDetails(image)]);
  return h("details", {}, h("summary", {}, "Details"), ...sections, records.length === 1 ? facts(recordDetails(records[0])) : null);
}

function imageDetails(image) {
  const { view, detection, similarity, threshold, confirmation_threshold } = image;
  const measures = facts([
    ["Changes", changes(view)],
    ["Similarity", `${percent(similarity)} of the visible part matches`],
    ["Detection", detection === "informed" ? "with the original" : "without the original"],
    ["Threshold", `fingerprint ${threshold.toFixed(1)}, or ${confirmation_threshold.toFixed(1)} if the pattern agrees`],
  ]);
  return [view.corners ? partFigure(image, shown.query.file) : null, measures, scoreTable(image)];
}

function scoreTable({ scores, copies }) {
  const shown = scores.filter((score, index) => index < SCORES_SHOWN || score.named);
  const cell = (score) => h("td", { class: "n" }, score.toFixed(1));
  const status = ({ named }) => h("td", {}, h("span", { class: named ? "pill good" : "pill" }, named ? "named" : "not named"));
  const column = (name, index) => h("th", { scope: "col", class: index > 1 && "n" }, name);
  return h(
    "table",
    {},
    h("caption", { class: "quiet note" }, `The best scores of ${plural(copies, "copy", "copies")}, in standard deviations of the noise`),
    h("thead", {}, h("tr", {}, ...["For", "Result", "Fingerprint", "Pattern"].map(column))),
    h("tbody", {}, ...shown.map((score) => h("tr", {}, h("th", { scope: "row" }, nameOf(score)), status(score), cell(score.fingerprint), cell(score.pattern)))),
  );
}

/** Describes how the marked image was changed. */
function changes({ part, scale, degrees, mirrored, aspect }) {
  const rotated = Math.round(Math.abs(degrees));
  const edits = [
    part < 0.97 && `cropped to ${percent(part)}`,
    Math.abs(scale - 1) > 0.02 && `scaled to ${percent(scale)}`,
    Math.abs(aspect - 1) > 0.015 && `stretched to ${percent(aspect)} of its width`,
    mirrored && "mirrored",
    rotated > 0 && `rotated by ${rotated}° ${degrees < 0 ? "to the left" : "to the right"}`,
  ];
  return edits.filter(Boolean).join(", ") || "neither cropped, scaled nor rotated";
}

/** Draws the traced image at its position in the watermarked copy. */
function partFigure({ width, height, view: { corners } }, file) {
  const [[left, top], [right, rightTop], , [bottomLeft, bottom]] = corners;
  const matrix = [right - left, rightTop - top, bottomLeft - left, bottom - top, left, top];
  const traced = svg("image", { width: 1, height: 1, preserveAspectRatio: "none", transform: `matrix(${matrix})` });
  showImage(traced, file, (isShown) => isShown || traced.remove());
  const range = (axis, length) => {
    const ends = corners.map((corner) => corner[axis]);
    const margin = length * MARGIN_MAX;
    const first = Math.max(-margin, Math.min(0, ...ends)) - length * 0.01;
    return [first, Math.min(length + margin, Math.max(length, ...ends)) + length * 0.01 - first];
  };
  const [[x, wide], [y, high]] = [range(0, width), range(1, height)];
  const caption = "The traced image, and where the watermarked copy lies in it";
  const shapes = [traced, svg("rect", { width, height }), svg("polygon", { points: corners })];
  return h("figure", { class: "part" }, svg("svg", { viewBox: `${x} ${y} ${wide} ${high}`, role: "img", "aria-label": caption }, ...shapes), h("figcaption", {}, caption));
}

export function startTrace() {
  const start = () => outcome.run("trace the image", trace);
  // The result may have the erased name.
  onErased(() => outcome.clear());
  let leak = null;
  form.addEventListener("input", () => {
    // Originals belong to their leak. Only those that were added before any leak stay.
    const hasStaleOriginals = leak !== null && leak !== upload.file && originals.file !== null;
    leak = upload.file;
    if (hasStaleOriginals) originals.set([]);
    else if (leak) start();
  });
  onSubmit(form, () => (upload.file ? start() : outcome.reject("Choose an image first.", form.elements.file)));
  // A leak is often a screenshot, so it may be pasted anywhere. A drop zone with the focus takes it
  // itself.
  document.addEventListener("paste", ({ target, clipboardData }) => {
    if (!byId("view-trace").hidden && !target.closest?.(".drop")) upload.accept(clipboardData);
  });
}
