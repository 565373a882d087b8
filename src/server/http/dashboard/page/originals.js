// Finds the originals that the ledger knows, and traces an image with them.
// Start at `traceWithOriginals`.

import { FILES_BYTES_MAX, fileDigest, requestJson } from "./api.js";
import { shortList } from "./format.js";

/** `TRACE_ORIGINALS_UNRANKED_MAX` in `api/limits.rs`. Only the command can rank more originals. */
const ORIGINALS_MAX = 3;

/** Why a file is not used as an original. */
const SKIP_REASONS = {
  unknown: "no copy was marked from exactly these pixels. If version 0.4.0 or older made the copy, the original’s metadata must be unchanged too",
  copy: "a marked copy is not an original",
  tooLarge: "too large to be sent together with the other files",
  unreadable: "changed, moved or deleted since it was chosen",
};

/**
 * @typedef {{file: File, isStale: boolean, signal: AbortSignal, progress: (text: string) => void}}
 *   Query
 */

/**
 * Traces `query.file` with those of `files` from which copies were marked.
 *
 * @returns {Promise<{response, sent: File[], notes: string[]}>} the response, the originals in its
 *   request, and a note for each kind of file that was skipped.
 * @throws if there are more than `ORIGINALS_MAX` files.
 */
export async function traceWithOriginals(query, files) {
  if (files.length > ORIGINALS_MAX) {
    throw new Error(`this page takes at most ${ORIGINALS_MAX} originals, and you have chosen ${files.length}; choose the likely ones, or use \`stegcluster trace\`, which searches a whole folder`);
  }
  const { originals, notes } = await findOriginals(query, files);
  query.progress("Tracing the image…");
  const response = await requestJson(...traceRequest("/api/v1/trace", "application/json", query, originals));
  return { response, sent: originals, notes };
}

/** Returns the arguments of `request` for `route`, which takes the form of a trace. */
export function traceRequest(route, accept, { file, isStale, signal }, originals) {
  const body = new FormData();
  body.set("file", file);
  for (const original of originals) body.append("original", original);
  return [`${route}${isStale ? "?consistency=stale" : ""}`, { method: "POST", body, signal, headers: { Accept: accept } }];
}

async function findOriginals(query, files) {
  const originals = [];
  let freeBytes = FILES_BYTES_MAX - query.file.size;
  const skipped = new Map(Object.keys(SKIP_REASONS).map((role) => [role, []]));
  for (const [index, file] of files.entries()) {
    query.progress(`Checking original ${index + 1} of ${files.length}…`);
    if (file.size > freeBytes) {
      skipped.get("tooLarge").push(file.name);
      continue;
    }
    const sha256 = await fileDigest(file).catch(() => null);
    let role = sha256 ? await roleOf(sha256, query) : "unreadable";
    const pixels = role === "unknown" ? await pixelDigest(file, query) : null;
    if (pixels) role = await roleOf(pixels, query);
    if (role === "original") {
      originals.push(file);
      freeBytes -= file.size;
    } else {
      skipped.get(role).push(file.name);
    }
  }
  const notes = [...skipped].filter(([, names]) => names.length).map(([role, names]) => `Skipped ${shortList(names)}: ${SKIP_REASONS[role]}.`);
  return { originals, notes };
}

const pixelDigests = new WeakMap();

/**
 * Returns the digest that a change of metadata leaves the same, or null if the node cannot read the
 * image.
 */
export async function pixelDigest(file, { signal }) {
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

/**
 * Asks the ledger whether the file with this SHA-256 or pixel digest is an "original", a marked
 * "copy" or "unknown".
 */
async function roleOf(digest, { isStale, signal }) {
  const parameters = new URLSearchParams({ image: digest });
  if (isStale) parameters.set("consistency", "stale");
  let role = "unknown";
  // Embeds may use the file too, so this may take several pages.
  for (;;) {
    const { records, next } = await requestJson(`/api/v1/records?${parameters}`, { signal });
    const marked = records.filter((record) => record.mark);
    if (marked.some((record) => [record.cover_sha256, record.mark.pixel_digest].includes(digest))) return "original";
    if (marked.some((record) => record.stego_sha256 === digest)) role = "copy";
    if (!next || next === parameters.get("after")) return role;
    parameters.set("after", next);
  }
}
