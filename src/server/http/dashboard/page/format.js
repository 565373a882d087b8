// Formats numbers, times and lists.

export const NONE = "–";
const NAMES_SHOWN = 3;

export const number = (n) => Math.round(n).toLocaleString("en");
export const plural = (n, one, many = `${one}s`) => `${number(n)} ${n === 1 ? one : many}`;

/**
 * Returns `text` as a sentence. Only a plain word gets a capital letter, not a name such as n1 or
 * a.jpg.
 */
export function sentence(text) {
  const whole = text.replace(/^[a-z](?=[a-z]*[ ,:;’'])/, (letter) => letter.toUpperCase());
  return /[.!?]$/.test(whole) ? whole : `${whole}.`;
}

/** Returns a time in ms or s, with few digits. */
export function millis(ms) {
  if (ms === null || ms === undefined || Number.isNaN(ms)) return NONE;
  if (ms >= 10_000) return `${Math.round(ms / 1000)} s`;
  if (ms >= 1000) return `${(ms / 1000).toFixed(1)} s`;
  return ms >= 10 || ms < 0.05 ? `${Math.round(ms)} ms` : `${ms.toFixed(1)} ms`;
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

export const list = (names) => {
  if (names.length < 2) return names[0] ?? "none";
  // "Weber, Tom" is one name, so commas cannot separate such names.
  const separator = names.some((name) => String(name).includes(",")) ? "; " : ", ";
  return `${names.slice(0, -1).join(separator)} and ${names.at(-1)}`;
};

/** Like `list`, but only counts the names after the first few. */
export const shortList = (names) => list(names.length > NAMES_SHOWN + 1 ? [...names.slice(0, NAMES_SHOWN), `${number(names.length - NAMES_SHOWN)} more`] : names);
