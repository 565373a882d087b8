// Gives the node the references of originals, and traces an image with them.
// Start at `traceWithOriginals`.

import { FILES_BYTES_MAX, requestJson } from "./api.js";
import { shortList } from "./format.js";

/** `TRACE_ORIGINALS_ATTACHED_MAX` in `api/limits.rs`. Of more originals, the node's index chooses. */
const ATTACHED_MAX = 3;
/** The errors that concern only one file. */
const FILE_ERRORS = ["unknown_original", "not_an_image", "too_large"];

/**
 * @typedef {{file: File, isStale: boolean, signal: AbortSignal, progress: (text: string) => void}}
 *   Query
 */

/**
 * Traces `query.file`, once the node has the references of `files`.
 *
 * @returns {Promise<{response, sent: File[], notes: string[]}>} the response, the originals in its
 *   request, and a note for each kind of file that was skipped.
 */
export async function traceWithOriginals(query, files) {
  const skipped = new Map();
  const skip = (file, reason) => skipped.set(reason, [...(skipped.get(reason) ?? []), file.name]);
  const sent = [];
  let freeBytes = FILES_BYTES_MAX - query.file.size;
  for (const [index, file] of files.entries()) {
    query.progress(`Sending original ${index + 1} of ${files.length}…`);
    const { problem, refusal } = await addReference(file, query);
    const mustAttach = refusal !== undefined || files.length <= ATTACHED_MAX;
    if (problem) {
      skip(file, problem);
    } else if (mustAttach && sent.length < ATTACHED_MAX && file.size <= freeBytes) {
      sent.push(file);
      freeBytes -= file.size;
    } else if (refusal) {
      skip(file, `the node keeps no reference, because ${refusal}. Choose fewer originals`);
    }
  }
  query.progress("Tracing the image…");
  const response = await requestJson(...traceRequest("/api/v1/trace", "application/json", query, sent));
  return { response, sent, notes: [...skipped].map(([reason, names]) => `Skipped ${shortList(names)}: ${reason}.`) };
}

/** Returns the arguments of `request` for `route`, which takes the form of a trace. */
export function traceRequest(route, accept, { file, isStale, signal }, originals) {
  const body = new FormData();
  body.set("file", file);
  for (const original of originals) body.append("original", original);
  return [`${route}${isStale ? "?consistency=stale" : ""}`, { method: "POST", body, signal, headers: { Accept: accept } }];
}

/** Returns the node's response, or the `problem` of a file that is no original. */
async function addReference(file, query) {
  const isReadable = await file.slice(0, 1).arrayBuffer().then(() => true, () => false);
  if (!isReadable) return { problem: "changed, moved or deleted since it was chosen" };
  try {
    return await requestJson(...traceRequest("/api/references", "application/json", { ...query, file }, []));
  } catch (error) {
    if (!FILE_ERRORS.includes(error.code)) throw error;
    return { problem: error.message };
  }
}
