// The timeline of cluster events, newest first. If several nodes report the same change, it is
// shown once.

import { byId, h, setText } from "./dom.js";
import { on } from "./state.js";
import { clockTime, describe, FAMILIES } from "./format.js";

const LINES_MAX = 400;
// Reports of the same change may differ by this much, because nodes notice it at different times
// and their clocks differ.
const MERGE_WINDOW_MS = 4000;
// A node may report several suspicions within milliseconds. They are shown as one.
const SUSPICION_WINDOW_MS = 1000;

const list = byId("events");
const hiddenFamilies = new Set();
/** Newest first: `{subject, about, term, time_ms, reports, element}`. */
let lines = [];

const isBetween = (value, a, b) => Math.min(a, b) <= value && value <= Math.max(a, b);

/** A node that starts reports the leader and the voters that it finds. Returns the line that has this news already. */
function repeatedLine({ kind, leader, term }, subject, about) {
  if (kind === "leader_changed" && leader) return lines.find((line) => line.about === about && line.term === term);
  const newest = lines.find((line) => line.subject === subject);
  return kind === "membership_changed" && newest?.about === about ? newest : undefined;
}

function addEvent(change) {
  const { family, tone, text, about } = describe(change);
  const isSuspicion = change.kind === "suspected";
  const window_ms = isSuspicion ? SUSPICION_WINDOW_MS : MERGE_WINDOW_MS;
  const isSame = (line) => line.about === about && line.term === change.term && Math.abs(line.time_ms - change.time_ms) < window_ms;
  const subject = `${change.kind} ${change.node ?? ""}`;
  // "Healthy, down, healthy" is three changes, even if different nodes report the first and the last.
  // Merging those two would leave "down" as the newest line.
  const isReversed = (line) => lines.some((other) => other.subject === subject && other.about !== about && isBetween(other.time_ms, line.time_ms, change.time_ms));
  const same = lines.find((line) => isSame(line) && (isSuspicion || (!line.reports.has(change.reporter) && !isReversed(line))));
  if (same) {
    if (!same.reports.has(change.reporter)) same.reports.set(change.reporter, change.time_ms);
    if (change.time_ms < same.time_ms) move(same, change.time_ms);
    showReports(same);
    return;
  }
  const earlier = repeatedLine(change, subject, about);
  if (earlier) {
    if (change.time_ms < earlier.time_ms) {
      earlier.reports = new Map([[change.reporter, change.time_ms]]);
      move(earlier, change.time_ms);
      showReports(earlier);
    }
    return;
  }
  const line = { subject, about, term: change.term, time_ms: change.time_ms, reports: new Map([[change.reporter, change.time_ms]]) };
  line.reporters = h("span", { class: "reporters" });
  line.time = h("time");
  line.element = h(
    "li",
    { class: `event ${tone}`, "data-family": family, "data-kind": change.kind, hidden: hiddenFamilies.has(family) },
    line.time,
    h("i", { class: "mark", "aria-hidden": "true" }),
    h("span", { class: "text" }, text),
    line.reporters,
  );
  showTime(line);
  showReports(line);
  insert(line);
  setText(byId("no-events"), "");
}

function showTime({ time, time_ms }) {
  const at = new Date(time_ms);
  time.dateTime = at.toISOString();
  time.title = at.toLocaleString("en-GB");
  setText(time, clockTime(time_ms));
}

/** Moves a line to an earlier time, after a late report from a node that noticed the change earlier. */
function move(line, time_ms) {
  line.time_ms = time_ms;
  showTime(line);
  const at = lines.indexOf(line);
  if (at + 1 === lines.length || lines[at + 1].time_ms <= time_ms) return;
  lines.splice(at, 1);
  insert(line);
}

function insert(line) {
  const at = lines.findIndex((other) => other.time_ms <= line.time_ms);
  const before = at < 0 ? null : lines[at].element;
  // Keep the scroll position for readers who have scrolled down.
  const wasAt = list.scrollTop;
  list.insertBefore(line.element, before);
  if (wasAt > 4 && before !== null) list.scrollTop = wasAt + line.element.offsetHeight;
  lines.splice(at < 0 ? lines.length : at, 0, line);
  while (lines.length > LINES_MAX) lines.pop().element.remove();
}

function showReports(line) {
  const first = Math.min(...line.reports.values());
  const reporters = [...line.reports].map(([node, time_ms]) => (time_ms > first ? `${node} +${time_ms - first} ms` : node));
  setText(line.reporters, `term ${line.term}, reported by ${reporters.join(", ")}`);
}

function startFilter() {
  for (const [family, name] of Object.entries(FAMILIES)) {
    const button = h("button", { type: "button", class: "chip", "aria-pressed": "true" }, name);
    button.addEventListener("click", () => {
      const hide = button.getAttribute("aria-pressed") === "true";
      button.setAttribute("aria-pressed", String(!hide));
      if (hide) hiddenFamilies.add(family);
      else hiddenFamilies.delete(family);
      for (const { element } of lines) element.hidden = hiddenFamilies.has(element.dataset.family);
    });
    byId("event-filter").append(button);
  }
}

export function startTimeline() {
  startFilter();
  on("change", addEvent);
}
