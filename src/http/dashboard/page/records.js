// The Records view: shows the ledger page by page, sorted by id. Ids begin with the time, unless
// the client has chosen the id itself. So a page can begin at any time.

import { requestJson, newId, showError } from "./api.js";
import { byId, code, setDetails, h, setText } from "./dom.js";
import { onShown } from "./router.js";
import { mustReadStale } from "./state.js";
import { bytes, number } from "./format.js";

const PAGE = 25;
const DEBOUNCE_MS = 250;

const rows = byId("records-table").tBodies[0];
const message = byId("records-message");
/** The shown page begins after this id; null on the first page. */
let after = null;
/** The values of `after` for the pages before it. */
let cursors = [];
let next = null;
let query = "";
let generation = 0;
let timer = 0;

/**
 * Shows the page that begins after `from`; `before` becomes its `cursors`. The old page stays until
 * the new one has arrived.
 */
async function load(from = after, before = cursors) {
  const current = (generation += 1);
  const parameters = new URLSearchParams({ limit: PAGE });
  if (from) parameters.set("after", from);
  if (query) parameters.set("q", query);
  if (mustReadStale()) parameters.set("consistency", "stale");
  rows.parentElement.setAttribute("aria-busy", "true");
  try {
    let page;
    // One search request reads only a part of the ledger. If it finds nothing, continue with the
    // next part.
    do {
      if (page) parameters.set("after", page.next);
      page = await requestJson(`/api/records?${parameters}`);
      if (current !== generation) return;
    } while (query && !page.records.length && page.next);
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
  if (!records.length) {
    const text = query ? `Nothing in the ledger matches “${query}”.` : after ? "Nothing after this." : "The ledger is empty: embed or mark something first.";
    rows.append(h("tr", {}, h("td", { colspan: 8, class: "quiet" }, text)));
  }
  const stale = consistency === "stale" ? ", possibly stale (there is no quorum)" : "";
  setText(byId("records-total"), `${number(total)} records${stale}`);
  setText(byId("records-page"), `Page ${cursors.length + 1}`);
  byId("records-back").disabled = cursors.length === 0;
  byId("records-next").disabled = next === null;
}

function row(record) {
  const at = new Date(record.time_ms);
  const cell = (label, content, name = "") => h("td", { "data-label": label, class: name }, content);
  return h(
    "tr",
    {},
    h("th", { scope: "row" }, recordButton(record)),
    cell("Created", h("time", { datetime: at.toISOString() }, at.toLocaleString("en-GB"))),
    cell("By", record.node),
    cell("Method", record.mark ? `watermark for ${record.mark.for}` : record.method, "method"),
    cell("Secret", bytes(record.secret_bytes), "n"),
    cell("Image", bytes(record.stego_bytes), "n"),
    cell("Stored by", h("span", { class: record.durability === "quorum" ? "pill" : "pill warn" }, record.durability)),
    cell("SHA-256", code(record.stego_sha256, 12)),
  );
}

export function recordDetails(record) {
  return [
    ["Record", code(record.id)],
    ["Created", new Date(record.time_ms).toLocaleString("en-GB", { dateStyle: "medium", timeStyle: "medium" })],
    ["For", record.mark?.for],
    ["By", record.node],
    ["Method", record.method === "none" ? "none: an entry without an image" : record.method],
    ["Secret", record.mark ? null : bytes(record.secret_bytes)],
    ["Cover", bytes(record.cover_bytes)],
    ["Image", bytes(record.stego_bytes)],
    ["Acknowledged by", record.durability === "quorum" ? "a quorum" : "one node in solo mode"],
  ];
}

/** Returns a name, and below it a text that ends with a button for the record. */
export const recordLine = (name, text, record) => h("div", {}, h("strong", {}, name), h("p", { class: "quiet note" }, `${text}; record `, recordButton(record, 8)));

function recordButton(record, shown) {
  const button = h("button", { type: "button", class: "link", "aria-label": `Record ${record.id}` }, code(record.id, shown));
  button.addEventListener("click", () => openRecord(record));
  return button;
}

function openRecord(record) {
  setDetails(byId("record-details"), [...recordDetails(record), ["Cover’s SHA-256", code(record.cover_sha256)], ["Image’s SHA-256", code(record.stego_sha256)]]);
  byId("record-dialog").showModal();
}

/** Shows the first page of the search results. */
function search() {
  clearTimeout(timer);
  query = byId("records-search").value.trim();
  const minutes = Number(byId("records-since").value);
  // Begin at the smallest id of that millisecond.
  load(minutes ? newId(Date.now() - minutes * 60_000).slice(0, 13) + "-7000-8000-000000000000" : null, []);
}

export function startRecords() {
  byId("records-back").addEventListener("click", () => load(cursors.at(-1), cursors.slice(0, -1)));
  byId("records-next").addEventListener("click", () => load(next, [...cursors, after]));
  byId("records-search").addEventListener("input", () => {
    clearTimeout(timer);
    timer = setTimeout(search, DEBOUNCE_MS);
  });
  byId("records-since").addEventListener("change", search);
  byId("records-form").addEventListener("submit", (event) => {
    event.preventDefault();
    search();
  });
  byId("record-close").addEventListener("click", () => byId("record-dialog").close());
  onShown("records", load);
}
