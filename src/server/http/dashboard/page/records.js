// The Records view: shows the ledger page by page, newest first, with filters and a text search.

import { requestJson, showError } from "./api.js";
import { byId, code, setDetails, h, setText, shortId } from "./dom.js";
import { onShown } from "./router.js";
import { sha256 } from "./sha256.js";
import { mustReadStale } from "./streams.js";
import { NONE, bytes, plural } from "./format.js";

const PAGE = 25;
const DEBOUNCE_MS = 250;

const rows = byId("records-table").tBodies[0];
const message = byId("records-message");
/** The shown page begins after this id; null on the first page. */
let after = null;
/** The values of `after` for the pages before it. */
let cursors = [];
let next = null;
/** The parameters `q` and `since`. Empty values are not sent. */
let filters = {};
/** A part of the recipient's name. The page filters by it, because the parameter `for` needs the whole name. */
let namePart = "";
/** A promise of the chosen image's digest, or null. */
let image = null;
let generation = 0;
let timer = 0;

/**
 * Shows the page that begins after `from`; `before` becomes its `cursors`. The old page stays until
 * the new one has arrived.
 */
async function load(from = after, before = cursors) {
  generation += 1;
  const current = generation;
  const parameters = new URLSearchParams({ limit: PAGE });
  if (from) parameters.set("after", from);
  for (const [name, value] of Object.entries(filters)) if (value) parameters.set(name, value);
  if (mustReadStale()) parameters.set("consistency", "stale");
  rows.parentElement.setAttribute("aria-busy", "true");
  try {
    if (image) parameters.set("image", await image);
    let page;
    // One search request reads only a part of the ledger. If it finds nothing, continue with the
    // next part.
    do {
      if (page) parameters.set("after", page.next);
      page = await requestJson(`/api/v1/records?${parameters}`);
      if (current !== generation) return;
      page.records = page.records.filter(({ mark }) => folded(mark?.for ?? "").includes(namePart));
    } while (!page.records.length && page.next);
    message.hidden = true;
    [after, cursors] = [from, before];
    show(page);
  } catch (error) {
    if (current === generation) showError(message, "read the ledger", error);
  } finally {
    if (current === generation) rows.parentElement.removeAttribute("aria-busy");
  }
}

function show({ records, next: following, total, consistency }) {
  next = following ?? null;
  rows.replaceChildren(...records.map(row));
  if (!records.length) rows.append(h("tr", {}, h("td", { colspan: 7, class: "quiet" }, emptyText(total))));
  const stale = consistency === "stale" ? ", possibly stale (there is no quorum)" : "";
  setText(byId("records-total"), `${plural(total, "record")} in the ledger${stale}`);
  setText(byId("records-page"), `Page ${cursors.length + 1}`);
  byId("records-back").disabled = cursors.length === 0;
  byId("records-next").disabled = next === null;
}

function emptyText(total) {
  if (!total) return "The ledger is empty: embed or mark something first.";
  if (after) return "Nothing after this.";
  const advice = image ? " For an edited copy, use Trace." : "";
  return `Nothing in the ledger matches${filters.q && !namePart ? ` “${filters.q}”` : ""}.${advice}`;
}

const folded = (name) => name.normalize("NFKC").toLowerCase();
const hasImage = ({ method }) => method !== "none" && method !== "erasure";
const recipient = ({ mark }) => mark && (mark.for ?? "(erased)");
const erasureSummary = ({ erasure }) => erasure && `(removed ${plural(erasure.recipients.length, "name")} and ${plural(erasure.titles.length, "title")})`;

function row(record) {
  const at = new Date(record.time_ms);
  const cell = (label, content, name = "") => h("td", { "data-label": label, class: name }, content);
  return h(
    "tr",
    {},
    h("th", { scope: "row" }, recordButton(record)),
    cell("Created", h("time", { datetime: at.toISOString() }, at.toLocaleString("en-GB"))),
    cell("For", recipient(record) ?? NONE, "name"),
    cell("Title", record.mark?.title ?? erasureSummary(record) ?? NONE, "name"),
    cell("By", record.node),
    cell("Method", record.method),
    cell("Image", record.stego_bytes ? bytes(record.stego_bytes) : NONE, "n"),
  );
}

export function recordDetails(record) {
  return [
    ["Record", code(record.id)],
    ["Created", new Date(record.time_ms).toLocaleString("en-GB", { dateStyle: "medium", timeStyle: "medium" })],
    ["For", recipient(record)],
    ["Title", record.mark?.title],
    ["Watermark", record.mark && code(record.mark.id)],
    ["Signal", record.signal?.replace("_", " ")],
    ["Marked again from", record.mark?.parents?.map(({ id }) => `the copy with watermark ${id}`).join(", ")],
    ["Recipient erased in", record.erasure?.recipients.join(", ") || null],
    ["Title erased in", record.erasure?.titles.join(", ") || null],
    ["By", record.node],
    ["Method", record.method === "none" ? "none: an entry without an image" : record.method],
    ["Secret", record.mark || !hasImage(record) ? null : `${record.stego_bytes ? "" : "at most "}${bytes(record.secret_bytes)}`],
    ["Cover", hasImage(record) ? bytes(record.cover_bytes) : null],
    ["Image", record.stego_bytes ? bytes(record.stego_bytes) : null],
    ["Acknowledged by", record.durability === "quorum" ? "a quorum" : "one node in solo mode"],
  ];
}

/** Returns a name, and below it a text that ends with a button for the record. */
export const recordLine = (name, text, record) => h("div", {}, h("strong", {}, name), h("p", { class: "quiet note" }, `${text}; record `, recordButton(record, shortId(record.id))));

function recordButton(record, label = code(record.id)) {
  const button = h("button", { type: "button", class: "link", "aria-label": `Record ${record.id}` }, label);
  button.addEventListener("click", () => openRecord(record));
  return button;
}

function openRecord(record) {
  const digests = [["Cover’s SHA-256", code(record.cover_sha256)], ["Image’s SHA-256", code(record.stego_sha256)]];
  setDetails(byId("record-details"), recordDetails(record).concat(hasImage(record) ? digests : []));
  byId("record-dialog").showModal();
}

/** Shows the first page of the search results. */
function search() {
  clearTimeout(timer);
  const [text, name, minutes] = ["search", "for", "since"].map((field) => byId(`records-${field}`).value.trim());
  // A short id may be pasted with its ellipsis.
  namePart = folded(name);
  filters = { q: text.replace(/^…/, "") || name, since: minutes && `${minutes}m` };
  load(null, []);
}

function chooseImage() {
  const [file] = byId("records-image").files;
  image = file ? sha256(file) : null;
  search();
}

export function startRecords() {
  byId("records-back").addEventListener("click", () => load(cursors.at(-1), cursors.slice(0, -1)));
  byId("records-next").addEventListener("click", () => load(next, [...cursors, after]));
  for (const id of ["records-search", "records-for"]) {
    byId(id).addEventListener("input", () => {
      clearTimeout(timer);
      timer = setTimeout(search, DEBOUNCE_MS);
    });
  }
  byId("records-image").addEventListener("change", chooseImage);
  byId("records-image-clear").addEventListener("click", () => {
    byId("records-image").value = "";
    chooseImage();
  });
  byId("records-since").addEventListener("change", search);
  byId("record-close").addEventListener("click", () => byId("record-dialog").close());
  onShown("records", load);
}
