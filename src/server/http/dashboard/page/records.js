// The Records view: shows the ledger page by page, newest first, with filters and a text search.

import { fileDigest, requestJson } from "./api.js";
import { byId, code, facts, h, shortId } from "./dom.js";
import { pixelDigest } from "./originals.js";
import { Outcome, onSubmit, typingPause } from "./outcome.js";
import { onShown } from "./router.js";
import { state } from "./state.js";
import { mustReadStale } from "./streams.js";
import { NONE, bytes, plural } from "./format.js";

const PAGE = 25;
const COLUMNS = ["For", "Image", "Created", "Record"];

const form = byId("records-form");
const outcome = new Outcome(byId("records-outcome"), { form });

/** Returns the records that match the form, beginning after the id `after`, or with the newest. */
async function readPage(after, signal) {
  const [file] = form.elements.image.files;
  if (!file) return readMatches(null, after, signal);
  // The copies of an original have its pixel digest, which a new rating does not change.
  const digests = [await fileDigest(file), await pixelDigest(file, { signal })].filter(Boolean);
  const pages = await Promise.all(digests.map((digest) => readMatches(digest, after, signal)));
  const unique = new Map(pages.flatMap((page) => page.records).map((record) => [record.id, record]));
  const all = [...unique.values()].sort((a, b) => b.time_ms - a.time_ms || (a.id < b.id ? 1 : -1));
  const records = all.slice(0, PAGE);
  const hasMore = all.length > PAGE || pages.some((page) => page.next);
  return { ...pages[0], records, next: hasMore ? records.at(-1).id : null };
}

/** Like `readPage`, for the image with this digest, or for any image. */
async function readMatches(digest, after, signal) {
  const { search, recipient, since } = form.elements;
  const filters = {
    // A short id may be pasted with its ellipsis.
    q: search.value.trim().replace(/^…/, "") || recipient.value.trim(),
    image: digest,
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
  const head = h("thead", {}, h("tr", {}, ...COLUMNS.map((name) => h("th", { scope: "col" }, name))));
  return h("div", { class: "scroll", tabindex: 0, role: "region", "aria-label": "Records" }, h("table", { id: "records-table", class: "cards" }, head, h("tbody", {}, ...records.map(row))));
}

function emptyText(total, cursors) {
  if (!total) return "Each embed and each marked copy adds a record, if more than half of the nodes (a quorum) reach each other.";
  if (cursors.length) return "Nothing after this.";
  return `Nothing in the ledger matches.${form.elements.image.files.length ? " For an edited copy, use Trace." : ""}`;
}

const folded = (name) => name.normalize("NFKC").toLowerCase();
const hasImage = ({ method }) => method !== "none" && method !== "erasure";
const recipient = ({ mark }) => mark && (mark.for ?? "(erased)");
const erasureSummary = ({ erasure }) => erasure && `(removed ${plural(erasure.recipients.length, "name")} and ${plural(erasure.titles.length, "title")})`;

const dateAndTime = (date) => date.toLocaleString("en-GB", { dateStyle: "medium", timeStyle: "medium" });

function imageName(record) {
  if (record.mark) return record.mark.title ?? "(no title)";
  return erasureSummary(record) ?? (hasImage(record) ? "(an image with a hidden file)" : NONE);
}

function row(record) {
  const at = new Date(record.time_ms);
  const cell = (label, content, name = "") => h("td", { "data-label": label, class: name }, content);
  return h(
    "tr",
    {},
    h("th", { scope: "row", class: "name" }, recipient(record) ?? h("span", { class: "quiet" }, "no recipient")),
    cell("Image", imageName(record), "name"),
    cell("Created", h("time", { datetime: at.toISOString() }, dateAndTime(at))),
    cell("Record", recordButton(record, "Details")),
  );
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

function recordButton(record, label) {
  const button = h("button", { type: "button", class: "link", "aria-label": `Details of record ${record.id}` }, label);
  button.addEventListener("click", () => openRecord(record));
  return button;
}

function openRecord(record) {
  const digests = [["Cover’s SHA-256", code(record.cover_sha256)], ["Image’s SHA-256", code(record.stego_sha256)]];
  byId("record-details").replaceChildren(facts(recordDetails(record).concat(hasImage(record) ? digests : [])));
  byId("record-dialog").showModal();
}

export function startRecords() {
  // Without the token, the view keeps what it shows, and only a search asks for the token.
  const update = (wait) => state.status && state.tokenAdvice === null && showPage([], wait);
  form.addEventListener("input", () => update(typingPause));
  onSubmit(form, () => showPage([]));
  onShown("records", () => update());
  byId("records-image-clear").addEventListener("click", () => {
    form.elements.image.value = "";
    showPage([]);
  });
}
