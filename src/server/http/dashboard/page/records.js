// The Records view: shows the ledger page by page, newest first, with filters and a text search.

import { fileDigest, requestJson } from "./api.js";
import { byId, code, facts, h, shortId } from "./dom.js";
import { Outcome, onSubmit, typingPause } from "./outcome.js";
import { onShown } from "./router.js";
import { mustReadStale } from "./streams.js";
import { NONE, bytes, plural } from "./format.js";

const PAGE = 25;
const COLUMNS = ["Record", "Created", "For", "Title", "By", "Method", "Image"];

const form = byId("records-form");
const outcome = new Outcome(byId("records-outcome"), { form });

/** Returns the records that match the form, beginning after the id `after`, or with the newest. */
async function readPage(after, signal) {
  const { search, recipient, image, since } = form.elements;
  const filters = {
    // A short id may be pasted with its ellipsis.
    q: search.value.trim().replace(/^…/, "") || recipient.value.trim(),
    image: image.files.length && (await fileDigest(image.files[0])),
    since: since.value,
    consistency: mustReadStale() && "stale",
    limit: PAGE,
    after,
  };
  const parameters = new URLSearchParams(Object.entries(filters).filter(([, value]) => value));
  // The page filters by a part of the name, because the parameter `for` needs the whole name.
  const namePart = folded(recipient.value.trim());
  // One request reads only a part of the ledger. If it finds nothing, continue with the next part.
  for (;;) {
    const page = await requestJson(`/api/v1/records?${parameters}`, { signal });
    const records = page.records.filter(({ mark }) => folded(mark?.for ?? "").includes(namePart));
    if (records.length || !page.next) return { ...page, records };
    parameters.set("after", page.next);
  }
}

/**
 * Shows a page of records.
 *
 * @param {string[]} cursors the id after which each page begins, from the second page up to the
 *   wanted one.
 * @param {(signal: AbortSignal) => Promise} [wait] delays the request.
 */
function showPage(cursors, wait) {
  return outcome.run("read the ledger", async ({ signal, progress, show }) => {
    progress("Reading the ledger…");
    await wait?.(signal);
    const { records, next, total, consistency } = await readPage(cursors.at(-1), signal);
    const stale = consistency === "stale" ? ", possibly stale (there is no quorum)" : "";
    const pager = h(
      "div",
      { class: "actions" },
      pagerButton("records-back", "Back", cursors.length ? cursors.slice(0, -1) : null),
      h("span", { id: "records-page", class: "quiet n" }, `Page ${cursors.length + 1}`),
      pagerButton("records-next", "Next", next ? [...cursors, next] : null),
    );
    const count = h("p", { id: "records-total", class: "quiet", role: "status" }, `${plural(total, "record")} in the ledger${stale}`);
    show(h("div", { class: "card-head" }, count, cursors.length || next ? pager : null), records.length ? table(records) : h("p", {}, emptyText(total, cursors)));
  });
}

/**
 * Returns a button that shows the page with these `cursors`, and then has the focus again. Null
 * means no such page.
 */
function pagerButton(id, label, cursors) {
  // A disabled button could not take the focus.
  const click = () => cursors && showPage(cursors).then(() => byId(id)?.focus());
  return h("button", { type: "button", id, class: "small", "aria-disabled": String(!cursors), click }, label);
}

function table(records) {
  const head = h("thead", {}, h("tr", {}, ...COLUMNS.map((name) => h("th", { scope: "col", class: name === "Image" && "n" }, name))));
  return h("div", { class: "scroll", tabindex: 0, role: "region", "aria-label": "Records" }, h("table", { id: "records-table", class: "cards" }, head, h("tbody", {}, ...records.map(row))));
}

function emptyText(total, cursors) {
  if (!total) return "Each embed and each marked copy adds a record, if the cluster has a quorum.";
  if (cursors.length) return "Nothing after this.";
  return `Nothing in the ledger matches.${form.elements.image.files.length ? " For an edited copy, use Trace." : ""}`;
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
  byId("record-details").replaceChildren(facts(recordDetails(record).concat(hasImage(record) ? digests : [])));
  byId("record-dialog").showModal();
}

export function startRecords() {
  form.addEventListener("input", () => showPage([], typingPause));
  onSubmit(form, () => showPage([]));
  onShown("records", () => showPage([]));
  byId("records-image-clear").addEventListener("click", () => {
    form.elements.image.value = "";
    showPage([]);
  });
}
