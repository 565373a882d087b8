// The list of events, newest first. A change that several nodes report has one line. The steps of an
// election have none, because the replay shows them.

import { byId, h } from "./dom.js";
import { on, state } from "./state.js";
import { clockTime, list, plural } from "./format.js";

// After a freeze or an isolation, the nodes need this long to agree again on who is healthy.
const SETTLE_MS = 1000;
// Reports of one fault differ by less than this, unless the clocks of the nodes do.
const SAME_FAULT_MS = 1000;

/**
 * Returns `{subject, tone, text, isNormal}`, or null for a change that has no line. A line appears only
 * if it differs from the previous one about its subject. If there is none, `isNormal` means no news.
 */
function describe(change) {
  const { kind, node } = change;
  const line = (subject, tone, text, isNormal = false) => ({ subject, tone, text, isNormal });
  const unique = (tone, text) => line(`${kind} ${change.reporter} ${change.time_ms}`, tone, text);
  switch (kind) {
    case "suspected":
    case "campaigning":
    case "voted":
    case "stepped_down":
      return null;
    case "leader_changed":
      return change.leader ? line(`term ${change.term}`, "good", `${change.leader} leads`) : null;
    case "health_changed":
      return change.healthy ? line(`health ${node}`, "good", `${node} is healthy`, true) : line(`health ${node}`, "bad", `${node} is down or behind`);
    case "condition_changed":
      return change.condition === "healthy"
        ? line(`condition ${node}`, "good", `${node} is healthy again`, true)
        : line(`condition ${node}`, "bad", `${node} is not healthy: ${change.condition}`);
    case "membership_changed":
      return line("voters", "", `Voters: ${list(change.voters)}${change.learners.length ? `; learners: ${list(change.learners)}` : ""}`);
    case "formed":
      return line(kind, "good", `Cluster formed by ${list(change.members)}`);
    case "joined":
      return line(`member ${node}`, "good", `${node} joined`);
    case "removed":
      return line(`member ${node}`, "warn", `${node} was removed`);
    case "transferred":
      return unique("good", `${node} transferred leadership to ${change.to}: ${change.cause}`);
    case "solo_started":
      return unique("warn", `${node} reaches no quorum and is in solo mode`);
    case "solo_ended":
      return unique("good", `${node} reaches a quorum again`);
    case "fault":
      return unique("bad", `Fault injected at ${node}: ${change.action}`);
    case "restored":
      return unique("good", `${node} is restored`);
    case "missed":
      return unique("warn", `${plural(change.events, "event")} missed`);
    default:
      return unique("", kind.replaceAll("_", " ") + (node ? `: ${node}` : ""));
  }
}

/** Keeps only the first report of a fault. The peers of a node that crashes or freezes report that too. */
function withoutRepeatedFaults(changes) {
  const latest = new Map();
  return changes.filter(({ kind, node, reporter, action, time_ms }) => {
    if (kind !== "fault") return true;
    const fault = latest.get(node);
    const isRepeated = fault?.action === action && time_ms - fault.time_ms < SAME_FAULT_MS && !fault.reporters.has(reporter);
    if (isRepeated) fault.reporters.add(reporter);
    else latest.set(node, { action, time_ms, reporters: new Set([reporter]) });
    return !isRepeated;
  });
}

/** Drops the reports of health by and about a frozen or isolated node. They only repeat the fault. */
function withoutSymptoms(changes) {
  const cutOffUntil = new Map();
  return changes.filter(({ kind, node, reporter, action, healthy, time_ms }) => {
    // Only the node itself reports the end of its fault.
    if (kind === "fault" && reporter === node) cutOffUntil.set(node, ["freeze", "isolate"].includes(action) ? Infinity : 0);
    const isBack = kind === "restored" || (kind === "health_changed" && healthy);
    if (isBack && cutOffUntil.get(node) === Infinity) cutOffUntil.set(node, time_ms + SETTLE_MS);
    const isComplaint = kind === "condition_changed" || (kind === "health_changed" && !healthy);
    return !isComplaint || ![node, reporter].some((name) => time_ms < cutOffUntil.get(name));
  });
}

function item({ kind, time_ms, term, reporter }, { tone, text }) {
  const at = new Date(time_ms);
  return h(
    "li",
    { class: `event ${tone}`, "data-kind": kind },
    h("time", { datetime: at.toISOString(), title: at.toLocaleString("en-GB") }, clockTime(time_ms).slice(0, 8)),
    h("i", { class: "mark", "aria-hidden": "true" }),
    h("span", {}, h("span", { class: "text" }, text), " ", h("small", {}, `term ${term}, reported by ${reporter}`)),
  );
}

/** Makes the whole list anew, because the nodes' reports arrive in any order. */
function show() {
  const newest = new Map();
  const items = [];
  const changes = [...state.events].sort((a, b) => a.time_ms - b.time_ms);
  for (const change of withoutRepeatedFaults(withoutSymptoms(changes))) {
    const line = describe(change);
    if (!line) continue;
    const isNews = newest.has(line.subject) ? newest.get(line.subject) !== line.text : !line.isNormal;
    if (isNews) items.unshift(item(change, line));
    newest.set(line.subject, line.text);
  }
  byId("events").replaceChildren(...items);
  byId("no-events").hidden = items.length > 0;
}

export function startEvents() {
  let timer = 0;
  // A new stream begins with hundreds of changes. Draw them once.
  on("change", () => {
    clearTimeout(timer);
    timer = setTimeout(show);
  });
}
