// Finds the originals that the ledger knows, and traces an image with them, in several requests if
// necessary. The node ranks the originals of each request. Start at `traceWithOriginals`.

import { FILES_BYTES_MAX, fileDigest, requestJson } from "./api.js";
import { shortList } from "./format.js";

/** The most originals in one request, from `api/limits.rs`. */
const ORIGINALS_MAX = 16;

/** Why a file is not used as an original. */
const SKIP_REASONS = {
  unknown: "no copy was marked from exactly these pixels. For a copy made by version 0.4.0 or older, even a rating or a keyword is a change",
  copy: "a marked copy is not an original",
  tooLarge: "too large to be sent together with the traced image",
  unreadable: "changed, moved or deleted since it was chosen",
};

/** @typedef {{file: File, isStale: boolean, signal: AbortSignal, onProgress: (text: string) => void}} Query */

/**
 * Traces `query.file` with those of `files` from which copies were marked.
 *
 * @returns {Promise<{response, sent: File[], notes: string[]}>} the response, the originals in its
 *   request, and a note for each kind of file that was skipped.
 */
export async function traceWithOriginals(query, files) {
  const freeBytes = FILES_BYTES_MAX - query.file.size;
  const { originals, notes } = await findOriginals(query, files, freeBytes);
  const { response, batch } = await traceInBatches(query, originals, freeBytes);
  return { response, sent: batch.map((original) => original.file), notes };
}

/** Returns the arguments of `request` for `route`, which takes the form of a trace. */
export function traceRequest(route, accept, { file, isStale, signal }, originals) {
  const body = new FormData();
  body.set("file", file);
  for (const original of originals) body.append("original", original);
  return [`${route}${isStale ? "?consistency=stale" : ""}`, { method: "POST", body, signal, headers: { Accept: accept } }];
}

async function findOriginals(query, files, freeBytes) {
  const originals = new Map();
  const skipped = new Map(Object.keys(SKIP_REASONS).map((role) => [role, []]));
  for (const [index, file] of files.entries()) {
    query.onProgress(`Checking original ${index + 1} of ${files.length}…`);
    if (file.size > freeBytes) {
      skipped.get("tooLarge").push(file.name);
      continue;
    }
    const sha256 = await fileDigest(file).catch(() => null);
    let role = sha256 ? await roleOf(sha256, query) : "unreadable";
    const pixels = role === "unknown" ? await pixelDigest(file, query) : null;
    if (pixels) role = await roleOf(pixels, query);
    const digest = pixels ?? sha256;
    if (role === "original") originals.set(digest, { file, digest });
    else skipped.get(role).push(file.name);
  }
  const notes = [...skipped].filter(([, names]) => names.length).map(([role, names]) => `Skipped ${shortList(names)}: ${SKIP_REASONS[role]}.`);
  return { originals: [...originals.values()], notes };
}

const pixelDigests = new WeakMap();

/** Returns the digest that a change of metadata leaves the same, or null if the node cannot read the image. */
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

/** Asks the ledger whether the file with this SHA-256 or pixel digest is an "original", a marked "copy" or "unknown". */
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

/**
 * Returns the last response, and the `batch` of originals in its request.
 *
 * If the originals do not fit into one request, traces without them first. Then sends them in
 * batches, until somebody is named for every located image. Each batch begins with the originals of
 * all images found so far, so the last response replaces the earlier ones.
 */
async function traceInBatches(query, originals, freeBytes) {
  const send = async (batch) => {
    const files = batch.map((original) => original.file);
    return { batch, response: await requestJson(...traceRequest("/api/v1/trace", "application/json", query, files)) };
  };
  query.onProgress("Tracing the image…");
  if (firstBatch(originals, freeBytes).length === originals.length) return send(originals);
  let last = await send([]);
  let queue = originals;
  const likely = [];
  for (;;) {
    const mentioned = mentionedImages(last.response);
    const added = queue.filter((original) => mentioned.has(original.digest));
    const isConfirmed = likely.length > 0 && namesEveryImage(last.response);
    if (!added.length && (!queue.length || isConfirmed)) return last;
    likely.push(...added);
    queue = queue.filter((original) => !added.includes(original));

    query.onProgress(`Tracing the image with its originals, ${queue.length + added.length} of ${originals.length} left…`);
    last = await send(firstBatch([...likely, ...queue], freeBytes));
    const triedCount = last.batch.length - likely.length;
    if (triedCount <= 0) {
      const isSkipped = last.batch.length < likely.length + queue.length;
      if (isSkipped) last.response.warnings.push({ code: "originals_skipped", message: "not all originals were used; crop to one image, and trace again" });
      return last;
    }
    const found = mentionedImages(last.response);
    likely.push(...queue.splice(0, triedCount).filter((original) => found.has(original.digest)));
  }
}

/** Returns the originals from the start of `queue` that fit into one request. */
function firstBatch(queue, freeBytes) {
  const batch = [];
  let totalBytes = 0;
  for (const original of queue.slice(0, ORIGINALS_MAX)) {
    totalBytes += original.file.size;
    if (totalBytes > freeBytes) break;
    batch.push(original);
  }
  return batch;
}

const namesEveryImage = ({ records, images }) => records.length > 0 && images.every(({ scores }) => scores.some((score) => score.named));

/** Returns the digests of all images that a response mentions. */
function mentionedImages({ records, leads, images }) {
  const mentioned = [...records, ...leads.map((lead) => lead.record).filter(Boolean)];
  const digests = mentioned.flatMap(({ cover_sha256, stego_sha256, mark }) => [cover_sha256, stego_sha256, mark?.pixel_digest, ...(mark?.parents ?? []).map((parent) => parent.image)]);
  return new Set([...digests, ...images.map((image) => image.original_sha256)]);
}
