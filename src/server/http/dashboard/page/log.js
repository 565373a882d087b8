// The log: each node's newest entries as boxes, in one column for each index. A box shows the entry's
// term and whether the node knows that it is committed, but never its content.

import { byId, h } from "./dom.js";
import { nodes, on, ownReport } from "./state.js";

const COLUMNS = 10;
// Indexes of four or more digits need wider columns.
const WIDE_COLUMNS = 6;
const TERM_COLORS = 7;

let shown = "";

/** Returns the newest indexes, and the last one of each log, so that a node that is far behind stays visible. */
function columns(logs) {
  const indexes = new Set(logs.flatMap(({ entries }) => entries.slice(-1).map(({ index }) => index)));
  const top = Math.max(-1, ...indexes);
  const count = top < 1000 ? COLUMNS : WIDE_COLUMNS;
  for (let index = top; index >= 0 && indexes.size < count; index -= 1) indexes.add(index);
  return [...indexes].sort((a, b) => a - b);
}

function cell({ entries, commit }, index) {
  const entry = entries.find((other) => other.index === index);
  // The status has only the end of each log.
  if (!entry) return h("td", { class: "quiet" }, index < entries[0]?.index ? "…" : "");
  const isCommitted = index <= commit;
  const label = `term ${entry.term}, ${isCommitted ? "committed" : "not committed"}`;
  const box = h("span", { class: isCommitted ? "entry committed" : "entry", role: "img", "aria-label": label, title: label }, String(entry.term));
  box.style.setProperty("--term", `var(--c${(entry.term % TERM_COLORS) + 1})`);
  return h("td", {}, box);
}

function show() {
  const logs = nodes().map((node) => {
    const own = ownReport(node.id);
    const { log_tail = [], commit } = own ?? node;
    return { name: node.id, entries: log_tail, commit, isStale: !own && !node.responds };
  });
  const key = JSON.stringify(logs);
  if (key === shown) return;
  shown = key;
  const indexes = columns(logs);
  const head = (index, at) => h("th", { scope: "col", class: index > indexes[at - 1] + 1 ? "after-gap" : null }, String(index));
  const row = (log) =>
    h("tr", { "data-node": log.name }, h("th", { scope: "row" }, log.name, log.isStale ? h("small", {}, "last known") : null), ...indexes.map((index) => cell(log, index)));
  byId("log").replaceChildren(h("thead", {}, h("tr", {}, h("th", { scope: "col" }, "Index"), ...indexes.map(head))), h("tbody", {}, ...logs.map(row)));
}

export function startLog() {
  on("status", show);
}
