// Formats numbers, times and lists.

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

const FAULT_STATES = { crash: "crashed", term: "stopped", freeze: "frozen", isolate: "isolated", pause: "paused", deafen: "deaf" };

/** Returns what the injected faults have done to a node, such as "isolated", or "" if it has none. */
export function faultState({ faults, cut_links, mode }) {
  const peers = Object.keys(cut_links ?? {});
  const isPartial = peers.length > 0 && !["faulted", "solo"].includes(mode);
  return faults.map((fault) => (fault === "isolate" && isPartial ? `cut off from ${peers.join(", ")}` : (FAULT_STATES[fault] ?? fault))).join(" and ");
}
