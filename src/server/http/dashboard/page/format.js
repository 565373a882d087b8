// Formats numbers and events.

const NONE = "–";
const NAMES_SHOWN = 3;

export const number = (n) => Math.round(n).toLocaleString("en");
export const plural = (n, one, many = `${one}s`) => `${number(n)} ${n === 1 ? one : many}`;
export const sentence = (text) => {
  const whole = text.charAt(0).toUpperCase() + text.slice(1);
  return /[.!?]$/.test(whole) ? whole : `${whole}.`;
};

/** Returns a time in ms or s, with few digits. */
export function millis(ms) {
  if (ms === null || ms === undefined || Number.isNaN(ms)) return NONE;
  if (ms >= 90_000) return duration(ms);
  if (ms >= 10_000) return `${Math.round(ms / 1000)} s`;
  if (ms >= 1000) return `${(ms / 1000).toFixed(1)} s`;
  return ms >= 10 || ms < 0.05 ? `${Math.round(ms)} ms` : `${ms.toFixed(1)} ms`;
}

/** Returns a long time in its two largest units. */
export function duration(ms) {
  const s = Math.max(0, Math.floor(ms / 1000));
  const [d, hr, m] = [Math.floor(s / 86_400), Math.floor(s / 3600) % 24, Math.floor(s / 60) % 60];
  if (d) return `${d} d ${hr} h`;
  if (hr) return `${hr} h ${m} min`;
  return m ? `${m} min ${s % 60} s` : `${s} s`;
}

export function bytes(n) {
  if (n < 1024) return plural(n, "byte");
  const units = ["KiB", "MiB", "GiB"];
  let unit = -1;
  do {
    n /= 1024;
    unit += 1;
  } while (n >= 1024 && unit < units.length - 1);
  return `${n.toFixed(n < 10 ? 2 : 1)} ${units[unit]}`;
}

export function rate(n) {
  if (n >= 10 || n === 0) return number(n);
  return n.toFixed(n >= 0.05 ? 1 : 2);
}

export function clockTime(time_ms) {
  const at = new Date(time_ms);
  return `${at.toLocaleTimeString("en-GB")}.${String(at.getMilliseconds()).padStart(3, "0")}`;
}

export const list = (names) => {
  if (names.length < 2) return names[0] ?? "none";
  // "Weber, Tom" is one name, so commas cannot separate such names.
  const separator = names.some((name) => String(name).includes(",")) ? "; " : ", ";
  return `${names.slice(0, -1).join(separator)} and ${names.at(-1)}`;
};

/** Like `list`, but only counts the names after the first few. */
export const shortList = (names) => list(names.length > NAMES_SHOWN + 1 ? [...names.slice(0, NAMES_SHOWN), `${number(names.length - NAMES_SHOWN)} more`] : names);

export { NONE };

/** Groups of events, by which the timeline can be filtered. */
export const FAMILIES = {
  leader: "Leadership",
  vote: "Elections",
  health: "Health",
  member: "Members",
  solo: "Solo",
  fault: "Faults",
};

/**
 * Describes a change as `{family, tone, text, about}`. Reports of several nodes about the same
 * change have the same `about`.
 */
export function describe(change) {
  const as = (family, tone, text, about) => ({ family, tone, text, about: `${change.kind} ${about}` });
  const { node } = change;
  switch (change.kind) {
    case "leader_changed":
      return change.leader
        ? as("leader", "good", `${change.leader} leads`, change.leader)
        : as("leader", "bad", "No leader", "none");
    case "health_changed":
      return change.healthy
        ? as("health", "good", `${node} is healthy`, `${node} up`)
        : as("health", "bad", `${node} is down`, `${node} down`);
    case "condition_changed":
      return change.condition === "healthy"
        ? as("health", "good", `${node} is healthy again`, `${node} healthy`)
        : as("health", "bad", `${node} is not healthy: ${change.condition}`, `${node} ${change.condition}`);
    case "membership_changed": {
      const learners = change.learners.length ? `; learners: ${list(change.learners)}` : "";
      return as("member", "", `Voters: ${list(change.voters)}${learners}`, `${change.voters} ${change.learners}`);
    }
    case "formed":
      return as("member", "good", `Cluster formed by ${list(change.members)}`, "");
    case "joined":
      return as("member", "good", `${node} joined`, node);
    case "removed":
      return as("member", "warn", `${node} was removed`, node);
    case "suspected":
      return as("leader", "bad", `${change.leader} is suspected: ${change.cause}`, change.leader);
    case "campaigning":
      return as("vote", "warn", `${node} requests votes`, node);
    case "voted": {
      const { candidate } = change;
      return change.granted
        ? as("vote", "", `${node} votes for ${node === candidate ? "itself" : candidate}`, `${node} ${candidate}`)
        : as("vote", "warn", `${node} denies ${candidate} its vote`, `${node} ${candidate} no`);
    }
    case "stepped_down":
      return as("leader", "warn", `${node} steps down`, node);
    case "transferred":
      return as("leader", "good", `${node} transferred leadership to ${change.to}: ${change.cause}`, `${node} ${change.to}`);
    case "solo_started":
      return as("solo", "warn", `${node} reaches no quorum and is in solo mode`, node);
    case "solo_ended":
      return as("solo", "good", `${node} reaches a quorum again`, node);
    case "fault":
      return as("fault", "bad", `Fault injected at ${node}: ${change.action}`, `${node} ${change.action}`);
    case "restored":
      return as("fault", "good", `${node} is restored`, node);
    case "missed":
      return as("health", "warn", `${plural(change.events, "event")} missed`, "");
    default:
      return as("member", "", change.kind.replaceAll("_", " ") + (node ? `: ${node}` : ""), node ?? "");
  }
}
