// The table of nodes. Its log has each node's newest entries as boxes, in one column for each
// index. A box shows the entry's term and whether the node knows that it is committed, but never
// its content.

import { byId, h } from "./dom.js";
import { NONE, millis, number } from "./format.js";
import { healthOf, isSolo, nodeAddress, nodes, on, ownReport, roleOf, state } from "./state.js";

const LOG_COLUMNS = 6;
// Indexes from this one on need wider columns, so fewer of them fit.
const WIDE_INDEX_MIN = 1000;
const WIDE_LOG_COLUMNS = 4;
const TERM_COLORS = 7;
const ROLE_TONES = { Leader: "leader", Candidate: "warn" };

/**
 * Returns the newest indexes, and the last one of each log, so that a node that is far behind stays
 * visible.
 */
function shownIndexes(logs) {
  const indexes = new Set(logs.flatMap((log) => log.slice(-1).map(({ index }) => index)));
  const top = Math.max(-1, ...indexes);
  const count = top < WIDE_INDEX_MIN ? LOG_COLUMNS : WIDE_LOG_COLUMNS;
  for (let index = top; index >= 0 && indexes.size < count; index -= 1) indexes.add(index);
  return [...indexes].sort((a, b) => a - b);
}

function entryBox({ log_tail, commit }, index) {
  const entry = log_tail.find((other) => other.index === index);
  // The status has only the end of each log.
  if (!entry) return h("span", { class: "quiet" }, index < log_tail[0]?.index ? "…" : "");
  const isCommitted = index <= commit;
  const label = `index ${index}, term ${entry.term}, ${isCommitted ? "committed" : "not committed"}`;
  const style = `entry term-${entry.term % TERM_COLORS}${isCommitted ? " committed" : ""}`;
  return h("span", { class: style, role: "img", "aria-label": label, title: label }, String(entry.term));
}

const logRow = (cells) => h("div", { class: "log" }, ...cells);

function healthPill(node) {
  const health = healthOf(node);
  let tone = node.healthy && !node.faults.length ? "warn" : "bad";
  if (health === "healthy") tone = "good";
  return h("span", { class: `pill ${tone}`, title: node.last_error }, health);
}

function rolePill(node, role) {
  if (isSolo(node)) return h("span", { class: "pill warn" }, `${role}, solo`);
  return h("span", { class: `pill ${ROLE_TONES[role] ?? ""}` }, role);
}

function row(node, indexes) {
  const role = roleOf(node);
  const ifKnown = (text) => (role ? text : NONE);
  const cell = (label, style, content) => h("td", { role: "cell", class: style, "data-label": label }, content);
  return h(
    "tr",
    { role: "row", class: role ? null : "down", "data-node": node.id },
    h("th", { scope: "row", role: "rowheader" }, node.id, h("small", {}, nodeAddress(node))),
    cell("Role", "raft", ifKnown(rolePill(node, role))),
    cell("Health", "", healthPill(node)),
    cell("Term", "raft n", ifKnown(number(node.term))),
    cell("Log", "raft wide", logRow(indexes.map((index) => entryBox(node, index)))),
    cell("Records", "n", ifKnown(number(node.records))),
    cell("Round trip", "raft n", node.id === state.status.node || !node.responds ? NONE : millis(node.rtt_ms)),
  );
}

/**
 * Replaces only the children of `element` that differ, so that a selection or a tooltip in the
 * others lasts.
 */
function update(element, children) {
  if (element.children.length !== children.length) return element.replaceChildren(...children);
  for (const [index, child] of children.entries()) {
    if (!child.isEqualNode(element.children[index])) element.children[index].replaceWith(child);
  }
}

function show() {
  if (!state.status) return;
  // A node's own report has a newer log than the primary's report on it.
  const all = nodes().map((node) => {
    const { log_tail, commit } = ownReport(node.id) ?? node;
    return { ...node, log_tail, commit };
  });
  const indexes = shownIndexes(all.map((node) => node.log_tail));
  byId("nodes").style.setProperty("--index-digits", String(indexes.at(-1) ?? 0).length);
  update(byId("log-indexes"), indexes.map((index) => h("span", {}, String(index))));
  update(byId("nodes").tBodies[0], all.map((node) => row(node, indexes)));
}

export function startCluster() {
  for (const topic of ["status", "leader", "streams"]) on(topic, show);
}
