// The Trace view: shows the recipient of a leaked image, how the image was transformed, and which
// part of the watermarked copy it covers.

import { requestJson, showBusy, showError, warningNotes } from "./api.js";
import { byId, code, setDetails, h, setAttr, setText, svg } from "./dom.js";
import { dropZone } from "./drop.js";
import { showImage } from "./image.js";
import { recordDetails, recordLine } from "./records.js";
import { mustReadStale } from "./state.js";
import { number } from "./format.js";

/**
 * A screenshot can show more than the marked image. At most this much is drawn on each side of
 * the image, relative to its size.
 */
const MARGIN_MAX = 0.25;

const message = byId("trace-message");
const result = byId("trace-result");
const retry = byId("trace-retry");
let generation = 0;

const upload = dropZone(byId("trace-image"), trace);

async function trace() {
  const current = (generation += 1);
  const { file } = upload;
  result.hidden = true;
  retry.hidden = true;
  message.hidden = true;
  byId("trace-empty").hidden = false;
  if (!file) return;
  showBusy(message, "Tracing the image…");
  const data = new FormData();
  data.set("file", file);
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

const ERASED = "an erased recipient";
const ADVICE = "Try the largest and least changed version that you can get: a watermark needs about a quarter of the image, not too small and not redrawn.";

/** Returns the result as a heading and an explanation. */
function verdictOn(match, record, isEmpty) {
  if (isEmpty) return [["The ledger is empty"], "Check that this is the right cluster and data directory, or restore a backup."];
  if (record?.mark) return [["This is the copy for ", h("strong", {}, record.mark.for ?? ERASED)], ""];
  if (match === "exact") return [["Created by this cluster, without a recipient"], "This exact file is in the ledger. Use Extract to recover its secret."];
  if (match === "mark") return [["A marked copy without a record"], "The watermark was made with a key of this cluster, but the ledger does not say for whom."];
  if (match === "similar") return [["Only similar to a known image"], `No watermark was found. The images below look similar, but this proves nothing. ${ADVICE}`];
  return [["Not found"], `No record matches by hash, watermark or similarity. ${ADVICE}`];
}

function show({ match, records, mark, chance, view, sha256, ledger_empty, warnings }, isStale) {
  const isFound = match === "exact" || match === "mark";
  const record = isFound ? records[0] : null;
  let [title, more] = verdictOn(match, record, ledger_empty);
  if (isStale) more += " There is no quorum now, so the newest records may be missing.";
  const verdict = byId("trace-verdict");
  verdict.replaceChildren(...title);
  verdict.className = `verdict ${record ? "good" : "warn"}`;
  setText(byId("trace-more"), more);
  byId("trace-warnings").replaceChildren(...warningNotes(warnings));
  setDetails(byId("trace-details"), [
    ["Changes", match === "exact" ? "none, this is the exact file" : view ? changes(view) : null],
    ["By chance", chance === undefined ? null : odds(chance)],
    ...(record ? recordDetails(record) : []),
    ["Watermark", mark && !record ? code(mark) : null],
    ["SHA-256", code(sha256, 16)],
  ]);
  // After a watermark's record, a second record belongs to this exact file.
  const others = match === "mark" ? records.slice(1).map((own) => recordItem(own, "This exact file: ")) : isFound ? [] : records.map((similar) => recordItem(similar));
  byId("trace-similar").replaceChildren(...others);
  byId("trace-part").hidden = !view?.corners;
  if (view?.corners) drawPart(record.mark, view.corners, upload.file);
  byId("trace-empty").hidden = true;
  result.hidden = false;
  verdict.focus();
}

function recordItem(record, prefix = "") {
  const created = new Date(record.time_ms).toLocaleDateString("en-GB", { dateStyle: "medium" });
  const what = record.mark ? `The copy for ${record.mark.for ?? ERASED}` : `Created with the method ${record.method}`;
  return h("li", {}, recordLine(prefix + what, created, record));
}

/** Describes how the marked image was changed. */
function changes({ part, scale, degrees, mirrored, aspect }) {
  const percent = (share) => `${Math.round(share * 100)} %`;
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
  const digits = Math.floor(-Math.log10(Math.max(chance, 1e-9)) + 1e-6);
  return `less than 1 in ${number(10 ** digits)}`;
}

/** Draws the traced image at its position in the watermarked copy. */
function drawPart({ width, height }, corners, file) {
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
  const outline = byId("trace-outline");
  setAttr(outline, "viewBox", `${x} ${y} ${wide} ${high}`);
  outline.replaceChildren(traced, svg("rect", { width, height }), svg("polygon", { points: corners }));
}

export function startTrace() {
  byId("trace-form").addEventListener("submit", (submit) => {
    submit.preventDefault();
    trace();
  });
}
