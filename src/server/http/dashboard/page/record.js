// Shows one record of the ledger: as a line in a result, or with all its details in a dialog.

import { byId, code, facts, h, shortId } from "./dom.js";
import { NONE, bytes, plural } from "./format.js";

const hasImage = ({ method }) => method !== "none" && method !== "erasure";
export const recipient = ({ mark }) => mark && (mark.for ?? "(erased)");
const erasureSummary = ({ erasure }) => erasure && `(removed ${plural(erasure.recipients.length, "name")} and ${plural(erasure.titles.length, "title")})`;

export const dateAndTime = (date) => date.toLocaleString("en-GB", { dateStyle: "medium", timeStyle: "medium" });

export function imageName(record) {
  if (record.mark) return record.mark.title ?? "(no title)";
  return erasureSummary(record) ?? (hasImage(record) ? "(an image with a hidden file)" : NONE);
}

export function recordDetails(record) {
  return [
    ["Record", code(record.id)],
    ["Created", dateAndTime(new Date(record.time_ms))],
    ["For", recipient(record)],
    ["Image", record.mark?.title],
    ["Watermark", record.mark && code(record.mark.id)],
    ["Signal", record.signal?.replace("_", " ")],
    ["Marked again from", record.mark?.parents?.map(({ id }) => `the copy with watermark ${id}`).join(", ")],
    ["Recipient erased in", record.erasure?.recipients.join(", ") || null],
    ["Title erased in", record.erasure?.titles.join(", ") || null],
    ["By", record.node],
    ["Method", record.method === "none" ? "none: an entry without an image" : record.method],
    ["Secret", record.mark || !hasImage(record) ? null : `${record.stego_bytes ? "" : "at most "}${bytes(record.secret_bytes)}`],
    ["Cover", hasImage(record) ? bytes(record.cover_bytes) : null],
    ["File size", record.stego_bytes ? bytes(record.stego_bytes) : null],
    ["Acknowledged by", record.durability === "quorum" ? "a quorum" : "one node in solo mode"],
  ];
}

/** Returns a name, and below it a text that ends with a button for the record. */
export const recordLine = (name, text, record) => h("div", {}, h("strong", {}, name), h("p", { class: "quiet note" }, `${text}; record `, recordButton(record, shortId(record.id))));

export function recordButton(record, label) {
  const button = h("button", { type: "button", class: "link", "aria-label": `Details of record ${record.id}` }, label);
  button.addEventListener("click", () => openRecord(record));
  return button;
}

function openRecord(record) {
  const digests = [["Cover’s SHA-256", code(record.cover_sha256)], ["Image’s SHA-256", code(record.stego_sha256)]];
  byId("record-details").replaceChildren(facts(recordDetails(record).concat(hasImage(record) ? digests : [])));
  byId("record-dialog").showModal();
}
