// The Trace view: shows the recipients of a leaked image, the leads that prove nothing, and for each
// located image its changes and the scores of its copies.

import { requestJson, showBusy, showError, warningNotes } from "./api.js";
import { byId, code, setDetails, h, setText, svg } from "./dom.js";
import { dropZone } from "./drop.js";
import { showImage } from "./image.js";
import { recordDetails, recordLine } from "./records.js";
import { mustReadStale } from "./state.js";
import { list, number, plural, sentence } from "./format.js";

/**
 * A screenshot can show more than the marked image. At most this much is drawn on each side of
 * the image, relative to its size.
 */
const MARGIN_MAX = 0.25;
/** The table lists this many of the best scores, and every named copy. */
const SCORES_SHOWN = 5;
/** Smaller probabilities are shown as this one. */
const CHANCE_MIN = 1e-9;

const message = byId("trace-message");
const result = byId("trace-result");
const retry = byId("trace-retry");
let generation = 0;

const upload = dropZone(byId("trace-image"), trace);
const originals = dropZone(byId("trace-original"), trace);

async function trace() {
  const current = (generation += 1);
  const { file } = upload;
  result.hidden = true;
  retry.hidden = true;
  message.hidden = true;
  byId("trace-empty").hidden = false;
  byId("trace-original-clear").hidden = !originals.file;
  if (!file) return;
  showBusy(message, "Tracing the image…");
  const data = new FormData();
  data.set("file", file);
  for (const original of originals.files) data.append("original", original);
  const isStale = mustReadStale();
  try {
    const response = await requestJson(`/api/trace${isStale ? "?consistency=stale" : ""}`, { method: "POST", body: data });
    if (current !== generation) return;
    show(response, isStale);
    message.hidden = true;
  } catch (error) {
    if (current !== generation) return;
    showError(message, "trace the image", error);
    retry.hidden = false;
  }
}

const LEAD_LABELS = { forgery: "Probable forgery", original: "Not a copy" };

const nameOf = (copy) => copy.for ?? "an erased recipient";
const percent = (share) => `${Math.round(share * 100)} %`;

/** Returns the result as a heading and an explanation. */
function verdictOn({ match, records, leads, ledger_empty }) {
  if (ledger_empty) return [["The ledger is empty"], "Check that this is the right cluster and data directory, or restore a backup."];
  const names = records.filter(({ mark }) => mark).map(({ mark }) => nameOf(mark));
  if (names.length) {
    const intro = names.length > 1 ? "This comes from the copies for " : "This is the copy for ";
    return [[intro, h("strong", {}, list(names))], "This proves where the image comes from, not who leaked it."];
  }
  if (match === "exact") return [["Created by this cluster, without a recipient"], "This exact file is in the ledger. Use Extract to recover its secret."];
  if (match === "forgery") return [["Probably a forgery"], "Nobody is named."];
  if (match === "lead") return [["A lead, not proof"], "Nobody is named."];
  if (leads.some(({ kind }) => kind === "original")) return [["This is the original, not a copy"], "Nobody is named."];
  if (match === "similar") return [["Only similar to a known image"], "Nobody is named."];
  return [["Not found"], `No marked image was found. ${originals.file ? "Crop" : "Add the original, or crop"} the leak to the image. Try the largest and least changed version that you can get.`];
}

function show(response, isStale) {
  const { match, records, chance, leads, images, file_record, sha256, warnings } = response;
  let [title, more] = verdictOn(response);
  if (isStale) more += " There is no quorum now, so the newest records may be missing.";
  const verdict = byId("trace-verdict");
  verdict.replaceChildren(...title);
  verdict.className = `verdict ${records.length ? "good" : "warn"}`;
  setText(byId("trace-more"), more);
  byId("trace-warnings").replaceChildren(...warningNotes(warnings), ...images.flatMap(weakEvidenceNotes));
  setDetails(byId("trace-details"), [
    ["Changes", match === "exact" ? "none, this is the exact file" : null],
    ["By chance", chance === undefined ? null : odds(chance)],
    ...(records.length === 1 ? recordDetails(records[0]) : []),
    ["SHA-256", code(sha256, 16)],
  ]);
  const named = records.length > 1 ? records.map((record) => recordItem(record, describe(record, records))) : [];
  const claim = file_record?.mark ? "Not proof: another record claims this exact file" : "This exact file";
  const own = file_record ? [recordItem(file_record, `${claim}: ${describe(file_record, [])}`)] : [];
  byId("trace-records").replaceChildren(...named, ...own);
  byId("trace-leads").replaceChildren(...leads.map(leadItem));
  byId("trace-images").replaceChildren(...images.map(imageSection));
  byId("trace-empty").hidden = true;
  result.hidden = false;
  verdict.focus();
}

/** Describes a record. If its parent is one of `named`, says that it was marked again. */
function describe({ mark, method }, named) {
  if (!mark) return `Created with the method ${method}`;
  const parent = named.find((other) => mark.parents?.some(({ id }) => id === other.mark?.id));
  return parent ? `The copy for ${nameOf(parent.mark)}, marked again for ${nameOf(mark)}` : `The copy for ${nameOf(mark)}`;
}

function recordItem(record, what) {
  const created = new Date(record.time_ms).toLocaleDateString("en-GB", { dateStyle: "medium" });
  return h("li", {}, recordLine(what, created, record));
}

function leadItem({ kind, message, mark, record }) {
  const label = LEAD_LABELS[kind] ?? "Lead, not proof";
  if (!record) return h("li", {}, h("div", {}, h("strong", {}, label), h("p", { class: "note" }, sentence(message), ...(mark ? [" Watermark ", code(mark)] : []))));
  // The record of a similar image stands only for that image, so its recipient is not shown.
  let subject = `Image: ${record.mark?.title ?? "without a title"}`;
  if (kind === "unconfirmed") subject = `Unconfirmed: the copy for ${nameOf(record.mark)}`;
  if (kind === "forgery") subject = `No evidence against the recipient: the misused watermark is from the copy for ${nameOf(record.mark)}`;
  const line = recordLine(label, subject, record);
  line.firstChild.after(h("p", { class: "note" }, sentence(message)));
  return h("li", {}, line);
}

/** Returns a note for each name that depends on the periodic pattern, which can be forged. */
function weakEvidenceNotes({ scores, detection }) {
  const advice = detection === "blind" ? " Add the original for stronger evidence." : "";
  const weak = scores.filter((score) => score.named && score.chance_if_forged > CHANCE_MIN);
  return weak.map((score) => h("p", { class: "message warn" }, `If the pattern was forged, the chance for ${nameOf(score)} is ${odds(score.chance_if_forged)}.${advice}`));
}

function imageSection(image) {
  const { title, view, detection, similarity, threshold, confirmation_threshold } = image;
  const details = h("dl");
  setDetails(details, [
    ["Changes", changes(view)],
    ["Similarity", `${percent(similarity)} of the visible part matches`],
    ["Detection", detection === "informed" ? "with the original" : "without the original"],
    ["Threshold", `fingerprint ${threshold.toFixed(1)}, or ${confirmation_threshold.toFixed(1)} if the pattern agrees`],
  ]);
  return h("div", { class: "traced" }, h("h3", {}, title ?? "Image without a title"), view.corners ? partFigure(image, upload.file) : null, details, scoreTable(image));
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

function odds(chance) {
  const digits = Math.floor(-Math.log10(Math.max(chance, CHANCE_MIN)) + 1e-6);
  return `less than 1 in ${number(10 ** digits)}`;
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
  const caption = "The traced image, within the outline of the watermarked copy";
  const shapes = [traced, svg("rect", { width, height }), svg("polygon", { points: corners })];
  return h("figure", {}, svg("svg", { viewBox: `${x} ${y} ${wide} ${high}`, role: "img", "aria-label": caption }, ...shapes), h("figcaption", {}, caption));
}

export function startTrace() {
  byId("trace-original-clear").addEventListener("click", () => {
    originals.clear();
    byId("trace-original").querySelector("input").focus();
  });
  byId("trace-form").addEventListener("submit", (submit) => {
    submit.preventDefault();
    trace();
  });
}
