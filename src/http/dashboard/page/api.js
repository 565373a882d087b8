// Sends HTTP API calls to the primary node (see `streams.js`). If that node cannot be reached or
// cannot serve now, the call goes to the next node. Errors are shown with the reason, the node, and
// advice. Begin with `call`.

import { adminTokenFor, askToken, forgetToken, tokenFor } from "./access.js";
import { h } from "./dom.js";
import { state } from "./state.js";
import { baseOf, isGone, reachable } from "./streams.js";
import { bytes, sentence } from "./words.js";

export class Trouble extends Error {
  constructor(node, problem, status) {
    super(problem.error ?? `status ${status}`);
    this.node = node;
    this.problem = problem;
    this.status = status;
    this.code = problem.code ?? "";
  }
}

const LOST = {
  error: "the connection failed before there was an answer",
  code: "unreachable",
};

/** Errors of a reverse proxy, which have no JSON body. */
const PROXY_ERRORS = { 413: { error: "the proxy refuses an upload of this size", code: "too_large" }, 502: LOST, 504: LOST };

/** Error codes after which another node should be tried. */
const ELSEWHERE = ["faulted", "not_ready", "busy"];

const ADVICE = {
  unreachable: "Try again. The request has an id, so it cannot take effect twice.",
  unreadable: "It was changed, moved or deleted. Choose it again.",
  busy: "The node is busy. Try again in a second.",
  not_ready: "The node has no leader yet. Try again in a second, or look at Cluster.",
  no_quorum: "A majority of the nodes must see each other. Look at Cluster to see which are missing.",
  faulted: "Restore the node under Load and drill, or use another node.",
  not_a_picture: "Choose a PNG, JPEG, WebP or BMP file.",
  no_payload: "Check the passphrase, and use the original file. A copy that was scaled, cropped or saved again has lost the hidden file.",
  too_large: "Choose a smaller file.",
  bad_request: "",
  idempotency_conflict: "Press the button once more: it uses a new id.",
  unauthorized: "Give a token with enough rights.",
  forbidden: "Give a token with enough rights.",
  journal_full: "The node cannot store more records alone. Bring the other nodes back.",
};

function advice(trouble) {
  const { problem, code } = trouble;
  if (code === "cover_too_small") {
    const ways = [];
    if (problem.fits?.length) {
      const [best] = problem.fits;
      ways.push(`choose the method ${best.method}${best.method === "lsb" ? ` with ${best.bits} bits` : ""}, which has room for ${bytes(best.capacity_bytes)}`);
    }
    if (problem.cover_size_needed) {
      const { width, height } = problem.cover_size_needed;
      ways.push(`use a cover of ${width} × ${height} pixels or more`);
    }
    ways.push("hide a smaller file");
    return sentence(ways.length > 1 ? `${ways.slice(0, -1).join(", ")}, or ${ways.at(-1)}` : ways[0]);
  }
  return ADVICE[code] ?? "";
}

/**
 * Shows in `box` what failed (`doing`, such as "hide the file"), on which node, and what to do.
 * Hides the box if the user cancelled.
 */
export function showTrouble(box, doing, trouble) {
  box.hidden = trouble.name === "AbortError";
  if (box.hidden) return;
  const where = trouble.node ? `${trouble.node} says: ` : "";
  const what = trouble instanceof Trouble ? trouble.message : `${trouble.message} (in this page)`;
  const todo = trouble instanceof Trouble ? advice(trouble) : "Reload the page.";
  box.replaceChildren(
    h("strong", {}, `Could not ${doing}. `),
    h("span", {}, where + sentence(what)),
    ...(todo ? [h("span", { class: "todo" }, ` ${todo}`)] : []),
  );
  box.className = "message bad";
}

function showText(box, kind, text) {
  box.textContent = text;
  box.className = `message ${kind}`;
  box.hidden = false;
}

export const showBusy = (box, text) => showText(box, "busy", text);

/** Shows in `box` what is missing in a form, and focuses the input for it. */
export function showMissing(box, text, input) {
  showText(box, "bad", text);
  input.focus();
}

/**
 * Sends a call and returns its successful response, whose `node` names the node that answered.
 *
 * @param {object} options `node`: ask only this node; `admin`: needs the node's admin token; `why`:
 *   the reason to show when asking for it; all others are passed to `fetch`.
 */
export async function call(path, options = {}) {
  const { node, ...request } = options;
  const up = reachable();
  const candidates = node ? [node] : up.length ? up : [state.primary ?? state.home];
  let last;
  for (const candidate of candidates) {
    try {
      return await callOne(candidate, path, request);
    } catch (trouble) {
      if (!(trouble instanceof Trouble)) throw trouble;
      last = trouble;
      if (trouble.code !== "unreachable" && !ELSEWHERE.includes(trouble.code)) throw trouble;
    }
  }
  throw last;
}

async function callOne(node, path, { admin = false, why = "", headers = {}, signal, ...request }) {
  for (;;) {
    const token = admin ? adminTokenFor(node) : tokenFor();
    // Operator commands from a page always need a token, so ask for it before the first attempt.
    if (admin && !token) {
      if (!(await askToken(node, why))) throw aborted();
      continue;
    }
    const auth = token ? { Authorization: `Bearer ${token}` } : {};
    const gone = new AbortController();
    const watch = setInterval(() => isGone(node) && gone.abort(), 1000);
    let response;
    try {
      const answer = await fetch(baseOf(node) + path, {
        ...request,
        // Identifies this page even if a proxy replaces `Host`. See `http/origin.rs`.
        headers: { ...headers, ...auth, "X-Requested-With": "stegcluster" },
        cache: "no-store",
        signal: AbortSignal.any([gone.signal, signal].filter(Boolean)),
      });
      // Read the whole answer here, because the connection may still break in the middle of it.
      response = new Response(await answer.arrayBuffer(), answer);
    } catch (error) {
      if (signal?.aborted) throw error;
      const file = await unreadable(request.body);
      if (file) throw new Trouble(null, { error: `this browser cannot read ${file.name}`, code: "unreadable" }, 0);
      throw new Trouble(node, LOST, 0);
    } finally {
      clearInterval(watch);
    }
    if (response.ok) {
      // Add the node's name as a property, because a proxy could remove a header.
      return Object.assign(response, { node });
    }
    const problem = await response.json().catch(() => PROXY_ERRORS[response.status] ?? { error: `status ${response.status}` });
    const refused = response.status === 401 || (response.status === 403 && admin);
    if (refused) {
      // Keep a token with too few rights, because other calls can still use it.
      if (token && response.status === 401) forgetToken(node);
      const reason = !token ? "" : response.status === 401 ? `${node} did not accept the token. ` : "This token does not have enough rights. ";
      // Ask until the node accepts a token, or the user cancels.
      if (await askToken(node, reason + (why || "This cluster requires an access token."), !admin || undefined)) continue;
      throw aborted();
    }
    throw new Trouble(node, problem, response.status);
  }
}

/** Returns a file of the form that the browser cannot read, for example because it has changed. */
async function unreadable(form) {
  for (const value of form instanceof FormData ? form.values() : []) {
    if (value instanceof File && !(await value.slice(0, 1).arrayBuffer().catch(() => null))) return value;
  }
  return null;
}

const aborted = () => Object.assign(new Error("not asked"), { name: "AbortError" });

export async function callJson(path, options) {
  return (await call(path, options)).json();
}

/**
 * Returns a new UUIDv7 (RFC 9562, section 5.7). The service uses the same kind, so the ledger stays
 * sorted by time.
 */
export function freshId(time_ms = Date.now()) {
  // `crypto.randomUUID` creates another version, and is missing if a remote page was loaded over
  // plain HTTP.
  const id = crypto.getRandomValues(new Uint8Array(16));
  let time = time_ms;
  for (let i = 5; i >= 0; i -= 1) {
    id[i] = time % 256;
    time = Math.floor(time / 256);
  }
  id[6] = 0x70 | (id[6] & 0x0f);
  id[8] = 0x80 | (id[8] & 0x3f);
  const hex = Array.from(id, (byte) => byte.toString(16).padStart(2, "0")).join("");
  return hex.replace(/^(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-");
}
