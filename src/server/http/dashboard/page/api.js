// Sends API requests. Files, names, passphrases and tokens go only to the machine that served this
// page. The message of an error has its advice, in the node's words. Start reading at `request`.

import { NAMES_NEED_TOKEN, promptToken, refuseToken, tokenFor } from "./access.js";
import { note, prose } from "./dom.js";
import { sha256 } from "./sha256.js";
import { clusterHeader, isOwnMachine, state } from "./state.js";
import { baseUrl, isGone, otherOwnNode, ownNode, withStreams } from "./streams.js";
import { bytes, sentence } from "./format.js";

/** The most that the files of one request may have, from `api/limits.rs`. */
export const FILES_BYTES_MAX = 128 * 1024 * 1024 - 16 * 1024;
const WATCH_INTERVAL_MS = 250;
/** The routes of this page that need the node's token. */
const PRIVATE_PATH = /^\/api\/(v1\/)?(mark|trace|report|records|recipients|delivery|references|pixel-digest)\b/;

/**
 * The words for each remedy that a warning or an error may have. They name the controls of this
 * page.
 */
const REMEDIES = {
  keep_location: "set Metadata to All to keep it",
  remove_location: "set Metadata to “No location” to remove it, and also the camera data and the thumbnail",
  remove_metadata: "set Metadata to None to remove them",
  fill_white: "set Background to “Fill with white”",
  fill_black: "set Background to “Fill with black”",
  fill: "a filled Background removes it",
  fill_or_use_webp: "set Background to “Fill with white”, or Format to WebP",
  use_png: "set Format to PNG",
  use_lossy_format: "the Format WebP or JPEG gives a smaller file",
};

const withRemedy = (message, remedy) => (remedy in REMEDIES ? `${message}; ${REMEDIES[remedy]}` : message);

/** Returns a warning as a sentence. A warning without a code is only its message. */
export const warningText = (warning) => sentence(withRemedy(warning.message ?? warning, warning.remedy));

/** Returns a paragraph for each warning of a response. */
export const warningNotes = (warnings) => warnings.map((warning) => note("warn", ...prose(warningText(warning))));

class ApiError extends Error {
  /**
   * @param {string|null} node the node that reports the problem, or null if this page has found it.
   */
  constructor(node, { error, code = "", remedy, ...details }, status = 0) {
    super(withRemedy(error ?? `status ${status}`, remedy));
    this.node = node;
    this.status = status;
    this.code = code;
    /** The other fields of the node's error, such as `needed_bytes`. */
    this.details = details;
  }

  /**
   * True if the cause is not in the request's files: the cluster is unavailable, or denies access.
   */
  get isTransient() {
    return this.code === "unreachable" || [401, 403, 421, 429, 503].includes(this.status);
  }
}

const unreachable = (node) => new ApiError(null, { error: `the connection to ${node ?? "the node"} failed before the response arrived; try again, and if the node has stopped, start it first`, code: "unreachable" });

/** Returns the error for a response without a JSON body, as a reverse proxy sends it. */
function proxyError(node, status) {
  if (status === 413) return new ApiError(null, { error: "the proxy rejects an upload of this size; choose a smaller file", code: "too_large" });
  return [502, 504].includes(status) ? unreachable(node) : new ApiError(node, {}, status);
}

/**
 * Sends a request and returns its successful response, whose `node` names the node that responded.
 * If that node fails, tries each other one on the same machine. An admin action is not repeated.
 *
 * @param {object} options `node`: use only this node, which may be on another machine, so send
 *   it nothing private; `adminAction`: what needs the admin token, such as "crash n1", for its
 *   prompt; `isLost`: returns true if the request should stop waiting for its node; `isLarge`: the
 *   browser should keep the body on its disk; all others are passed to `fetch`.
 */
export async function request(path, { node, ...init } = {}) {
  if (init.body instanceof FormData) checkFiles(path, init.body);
  const send = () => (node || init.adminAction ? requestNode(node ?? ownNode(), path, init) : requestOwnNodes(path, init));
  return init.method === "POST" ? withStreams(send) : send();
}

async function requestOwnNodes(path, init) {
  const failed = [];
  let node = ownNode();
  for (;;) {
    try {
      return await requestNode(node, path, init);
    } catch (error) {
      failed.push(node);
      node = otherOwnNode(failed);
      if (error.code !== "unreachable" || !node) throw error;
    }
  }
}

/** Throws if a node would refuse the files of a form only after a long upload. */
function checkFiles(path, form) {
  const files = [...form.values()].filter((value) => value instanceof File);
  const secret = path.endsWith("/embed") ? form.get("file") : null;
  const video = files.find((file) => file !== secret && file.type.startsWith("video/"));
  if (video) throw new ApiError(null, { error: `the file ${video.name} is a video; choose an image`, code: "not_an_image" });
  checkSize(files);
}

function checkSize(files) {
  const size = files.reduce((sum, file) => sum + file.size, 0);
  if (size <= FILES_BYTES_MAX) return;
  const error = `the size of ${files.map((file) => file.name).join(" and ")} is ${bytes(size)}, and the limit is ${bytes(FILES_BYTES_MAX)}; choose a smaller file`;
  throw new ApiError(null, { error, code: "too_large" });
}

async function requestNode(node, path, { adminAction, isLost = isGone, isLarge = false, headers = {}, signal, ...init }) {
  const admin = adminAction !== undefined;
  const why = admin ? `To ${adminAction}, ${node} requires its admin token.` : "";
  const base = baseUrl(node);
  const hasNames = PRIVATE_PATH.test(path);
  for (;;) {
    const token = tokenFor(base);
    // Prompt before the first attempt, so that no upload is in vain.
    if ((admin && !token) || (hasNames && state.tokenAdvice !== null)) {
      if (!(await promptToken(node, why || NAMES_NEED_TOKEN))) throw aborted();
      continue;
    }
    const auth = token ? { Authorization: `Bearer ${token}` } : {};
    const gone = new AbortController();
    const watch = setInterval(() => isLost(node) && gone.abort(), WATCH_INTERVAL_MS);
    let response;
    try {
      const streamed = await fetch(base + path, {
        ...init,
        // Identifies this page even if a proxy replaces `Host`. See `http/origin.rs`.
        headers: { ...headers, ...auth, ...clusterHeader(), "X-Requested-With": "stegcluster" },
        cache: "no-store",
        redirect: "error",
        signal: AbortSignal.any([gone.signal, signal].filter(Boolean)),
      });
      // Read the whole response here, because the connection may still break in the middle of it.
      response = new Response(await (isLarge ? streamed.blob() : streamed.arrayBuffer()), streamed);
    } catch (error) {
      if (signal?.aborted) throw error;
      const file = await findUnreadable(init.body);
      if (file) throw unreadable(file);
      throw unreachable(node);
    } finally {
      clearInterval(watch);
    }
    if (response.ok) {
      // Add the node's name as a property, because a proxy could remove a header.
      return Object.assign(response, { node });
    }
    const isRejected = response.status === 401 || (response.status === 403 && admin && state.status?.access === "tokens");
    if (isRejected && isOwnMachine(base)) {
      // Keep a token with too few rights, because other requests can still use it.
      if (response.status === 401 && (!state.home || node === state.home)) refuseToken(token);
      // The user has given another token meanwhile.
      if (tokenFor(base) && tokenFor(base) !== token) continue;
      const reason = !tokenFor(base) ? "" : response.status === 401 ? `${node} did not accept the token. ` : "This token does not have enough rights. ";
      // Prompt until the node accepts a token, or the user cancels.
      if (await promptToken(node, reason + (why || (state.status?.access === "tokens" ? "This cluster requires an access token." : NAMES_NEED_TOKEN)))) continue;
      throw aborted();
    }
    const problem = await response.json().catch(() => null);
    throw problem ? new ApiError(node, problem, response.status) : proxyError(node, response.status);
  }
}

/** Returns a file of the form that the browser cannot read, for example because it has changed. */
async function findUnreadable(form) {
  for (const value of form instanceof FormData ? form.values() : []) {
    if (value instanceof File && !(await value.slice(0, 1).arrayBuffer().catch(() => null))) return value;
  }
  return null;
}

const unreadable = (file) => new ApiError(null, { error: `the file ${file.name} was changed, moved or deleted; choose it again`, code: "unreadable" });

const digests = new WeakMap();

/** Returns the SHA-256 by which the ledger knows a user's file. Reads each file only once. */
export async function fileDigest(file) {
  checkSize([file]);
  try {
    if (!digests.has(file)) digests.set(file, await sha256(file));
  } catch {
    throw unreadable(file);
  }
  return digests.get(file);
}

const aborted = () => Object.assign(new Error("cancelled"), { name: "AbortError", isTransient: true });

/** Like `request`, but asks for JSON and returns the parsed body. */
export async function requestJson(path, options = {}) {
  const headers = { Accept: "application/json", ...options.headers };
  return (await request(path, { ...options, headers })).json();
}

/** Sends `body` as JSON to an admin route, and returns the parsed response. */
export function postAsAdmin(adminAction, path, body, node) {
  return requestJson(path, { method: "POST", body: JSON.stringify(body), headers: { "Content-Type": "application/json" }, node, adminAction });
}

/** Returns a new UUIDv7 (RFC 9562, section 5.7), like the ids that the service generates. */
export function newId() {
  // `crypto.randomUUID` creates another version, and is missing if a remote page was loaded over
  // plain HTTP.
  const id = crypto.getRandomValues(new Uint8Array(16));
  let time = Date.now();
  for (let i = 5; i >= 0; i -= 1) {
    id[i] = time % 256;
    time = Math.floor(time / 256);
  }
  id[6] = 0x70 | (id[6] & 0x0f);
  id[8] = 0x80 | (id[8] & 0x3f);
  const hex = Array.from(id, (byte) => byte.toString(16).padStart(2, "0")).join("");
  return hex.replace(/^(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-");
}
