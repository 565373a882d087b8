// The list of the Records view: shows the ledger page by page, newest first. The node applies the
// filters and the text search.

import { fileDigest, requestJson } from "./api.js";
import { byId, h, setText } from "./dom.js";
import { eraseButton, onErased } from "./erasure.js";
import { showBackupState } from "./last-backup.js";
import { Outcome, onSubmit, typingPause } from "./outcome.js";
import { dateAndTime, imageName, recipient, recordButton } from "./record.js";
import { onShown } from "./router.js";
import { state } from "./state.js";
import { mustReadStale } from "./streams.js";
import { number, plural } from "./format.js";

const PAGE = 25;
/** `RECORDS_PAGE_MAX` in `api/limits.rs`. The matches are counted up to this number. */
const RECORDS_MAX = 1000;
const DIGEST_CHARS_SHOWN = 6;
const COLUMNS = ["For", "Image", "Created", "Record"];

const form = byId("records-form");
const outcome = new Outcome(byId("records-outcome"), { form });

/**
 * Returns up to `count` records that match the form, beginning after the id `after`, or with the
 * newest. `hasMore` is true if further records match.
 */
async function readRecords(count, after, signal) {
  const [file] = form.elements.image.files;
  // The copies of an original have its pixel digest, which a new rating does not change.
  const digests = file ? [await fileDigest(file), await pixelDigest(file, { signal })].filter(Boolean) : [null];
  const lists = await Promise.all(digests.map((digest) => readMatches(digest, count + 1, after, signal)));
  const unique = new Map(lists.flatMap((list) => list.records).map((record) => [record.id, record]));
  const all = [...unique.values()].sort((a, b) => b.time_ms - a.time_ms || (a.id < b.id ? 1 : -1));
  return { ...lists[0], records: all.slice(0, count), hasMore: all.length > count };
}

/** Returns the first `count` matches for the image with this digest, or for any image. */
async function readMatches(digest, count, after, signal) {
  const { search, recipient, since } = form.elements;
  const filters = {
    // A short id may be pasted with its ellipsis.
    q: search.value.trim().replace(/^…/, ""),
    name: recipient.value,
    image: digest,
    since: since.value,
    consistency: mustReadStale() && "stale",
    after,
  };
  const parameters = new URLSearchParams(Object.entries(filters).filter(([, value]) => value));
  const records = [];
  // One request searches only a part of the ledger.
  for (;;) {
    parameters.set("limit", Math.min(count - records.length, RECORDS_MAX));
    const page = await requestJson(`/api/v1/records?${parameters}`, { signal });
    records.push(...page.records);
    if (records.length >= count || !page.next) return { ...page, records };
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
    const { records, hasMore, total, consistency } = await readRecords(PAGE, cursors.at(-1), signal);
    showBackupState();
    const pager = h(
      "div",
      { class: "actions" },
      pagerButton("records-back", "Back", cursors.length ? cursors.slice(0, -1) : null),
      h("span", { id: "records-page", class: "quiet n" }, `Page ${cursors.length + 1}`),
      pagerButton("records-next", "Next", hasMore ? [...cursors, records.at(-1).id] : null),
    );
    const ledger = `${plural(total, "record")} in the ledger${consistency === "stale" ? ", possibly stale (there is no quorum)" : ""}`;
    const count = h("p", { id: "records-total", class: "quiet", role: "status" }, ledger);
    const hasPages = cursors.length > 0 || hasMore;
    show(h("div", { class: "card-head" }, count, hasPages ? pager : null), records.length ? table(records) : h("p", {}, emptyText(total, cursors)));
    if (![...form.querySelectorAll("[name]")].some((filter) => filter.value.trim())) return;
    const showCount = (all) => setText(count, `${all.hasMore ? "More than " : ""}${number(all.records.length)} of ${ledger}`);
    // The page does not wait for its count, and is of use without it.
    if (hasPages) readRecords(RECORDS_MAX, null, signal).then(showCount, () => {});
    else showCount({ records });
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
  return h("div", { class: "scroll", tabindex: 0, role: "region", "aria-label": "Records" }, h("table", { id: "records-table", class: "cards" }, head, h("tbody", {}, ...records.map((record) => row(record, records)))));
}

function emptyText(total, cursors) {
  if (!total) return "Each embed and each marked copy adds a record, if more than half of the nodes (a quorum) reach each other.";
  if (cursors.length) return "Nothing after this.";
  return `Nothing in the ledger matches.${form.elements.image.files.length ? " For an edited copy, use Trace." : ""}`;
}

/** Returns the name of a record's image, and its original's digest if another of `all` has that name. */
function imageLabel(record, all) {
  const original = ({ mark, cover_sha256 }) => mark.pixel_digest ?? cover_sha256;
  const isNamesake = (other) => other.mark && imageName(other) === imageName(record) && original(other) !== original(record);
  const digest = record.mark && all.some(isNamesake) ? h("small", { class: "original" }, `original ${original(record).slice(0, DIGEST_CHARS_SHOWN)}`) : null;
  return h("span", {}, imageName(record), digest);
}

function row(record, all) {
  const at = new Date(record.time_ms);
  const cell = (label, content, name = "") => h("td", { "data-label": label, class: name }, content);
  return h(
    "tr",
    {},
    h("th", { scope: "row", class: "name" }, recipient(record) ?? h("span", { class: "quiet" }, "no recipient")),
    cell("Image", imageLabel(record, all), "name"),
    cell("Created", h("time", { datetime: at.toISOString() }, dateAndTime(at))),
    cell("Record", h("div", { class: "actions" }, recordButton(record, "Details"), eraseButton(record))),
  );
}

export function startRecords() {
  // Without the token, the view keeps what it shows, and only a search asks for the token.
  const update = (wait) => state.status && state.tokenAdvice === null && showPage([], wait);
  form.addEventListener("input", () => update(typingPause));
  onSubmit(form, () => showPage([]));
  onShown("records", () => update());
  onErased(() => update());
  byId("records-image-clear").addEventListener("click", () => {
    form.elements.image.value = "";
    showPage([]);
  });
}

const pixelDigests = new WeakMap();

/**
 * Returns the digest that a change of metadata leaves the same, or null if the node cannot read the
 * image.
 */
async function pixelDigest(file, { signal }) {
  if (pixelDigests.has(file)) return pixelDigests.get(file);
  const body = new FormData();
  body.set("file", file);
  try {
    pixelDigests.set(file, await requestJson("/api/pixel-digest", { method: "POST", body, signal }));
  } catch (error) {
    if (!["not_an_image", "too_large"].includes(error.code)) throw error;
    pixelDigests.set(file, null);
  }
  return pixelDigests.get(file);
}
