// The Write button of each node in the diagram. It makes a test record, which needs a quorum, and
// says what has become of it. Start at `sendWrite`.

import { newId, request } from "./api.js";
import { byId, h, prose } from "./dom.js";
import { millis, sentence } from "./format.js";
import { on, senderOf, state } from "./state.js";
import { reachable } from "./streams.js";

const WRITES_SHOWN = 2;
/** How many times the page looks for a write whose outcome is unknown. */
const READS_MAX = 5;
/** A test record lives at least this long. After that, a read cannot tell whether it has existed. */
const RECORD_LIFE_MS = 30_000;

/**
 * The last writes, the newest first. Each is `{number, node, id, outcome, detail, reads,
 * outlook, uncommittedAt}`. Its `outcome` is a `Fate`. `outlook` is the latest that the page knows
 * about an unknown outcome. `uncommittedAt` is when the write was sent, or the later time when the
 * cluster last had no quorum.
 */
let writes = [];
let count = 0;
/** The cluster deletes the records of a test run 40 seconds after the last one. */
const run = newId();
/** The term and the commit index at the last look for unknown writes. */
let lookedAt = "";

const Fate = {
  WAITING: { words: "waiting", tone: "" },
  COMMITTED: { words: "committed", tone: "good" },
  UNKNOWN: { words: "unknown", tone: "warn" },
  FOUND_LATER: { words: "unknown at first, and then committed", tone: "good" },
  REFUSED: { words: "refused", tone: "bad" },
};

function show() {
  const item = ({ number, node, outcome, detail, outlook = "" }) =>
    h("li", { class: `message ${outcome.tone}` }, h("strong", {}, `Write ${number} to ${node}: ${outcome.words}. `), ...prose(`${detail} ${outlook}`));
  byId("writes").replaceChildren(...writes.map(item));
}

/** Like `show`, and scrolls to the newest write if the window is too low for it. */
function reveal() {
  show();
  byId("writes").firstChild.scrollIntoView({ block: "nearest" });
}

/** Returns the `outcome`, the `detail` and the `outlook` of a write that has failed with `error`. */
function judge(node, error) {
  if (error.code === "no_quorum") return { outcome: Fate.UNKNOWN, detail: `${node} responded \`no_quorum\`.`, outlook: "The write may still be committed later." };
  if (error.code === "unreachable") return { outcome: Fate.UNKNOWN, detail: `${node} did not respond.`, outlook: "The cluster may still have stored the write." };
  return { outcome: error.status >= 500 ? Fate.UNKNOWN : Fate.REFUSED, detail: sentence(error.message) };
}

/** Sends one test write to `node`, and shows its outcome. Does not retry, and does not throw. */
export async function sendWrite(node) {
  count += 1;
  const write = { number: count, node, id: newId(), outcome: Fate.WAITING, detail: "More than half of the nodes must store it.", reads: 0, uncommittedAt: performance.now() };
  writes = [write, ...writes].slice(0, WRITES_SHOWN);
  reveal();
  const headers = { "Idempotency-Key": write.id, "X-Test-Run": run, "X-Durability": "quorum" };
  const sent = performance.now();
  try {
    await request("/api/commit", { method: "POST", node, headers, isLost: () => !reachable().includes(node) });
    Object.assign(write, { outcome: Fate.COMMITTED, detail: `More than half of the nodes had stored it after ${millis(performance.now() - sent)}.` });
  } catch (error) {
    Object.assign(write, judge(node, error));
    lookedAt = "";
  }
  reveal();
}

/** Asks a node with a quorum whether it has `write`. */
async function lookFor(write) {
  try {
    await request(`/api/test-runs/${run}/records/${write.id}`, { node: state.primary });
    Object.assign(write, { outcome: Fate.FOUND_LATER, outlook: "A later read found the write, so it was committed after all." });
  } catch (error) {
    if (error.code !== "not_found") {
      // The quorum has only just returned. Ask again after the next status.
      lookedAt = "";
    } else if (write.outcome === Fate.UNKNOWN) {
      write.reads += 1;
      if (performance.now() - write.uncommittedAt < RECORD_LIFE_MS) write.outlook = "A later read did not find the write, so it had not been committed by then.";
    }
  }
  show();
}

/** Looks for the writes with an unknown outcome, whenever a quorum has committed something. */
function onStatus() {
  const { quorum, term } = state.status;
  const position = `${term} ${senderOf(state.status)?.commit}`;
  if (!quorum) for (const write of writes) write.uncommittedAt = performance.now();
  if (!quorum || position === lookedAt) return;
  lookedAt = position;
  writes.filter(({ outcome, reads }) => outcome === Fate.UNKNOWN && reads < READS_MAX).forEach(lookFor);
}

/** Returns the Write button of the node `name`. */
export const writeButton = (name) => h("button", { type: "button", class: "write", "aria-label": `Write to ${name}`, click: () => sendWrite(name) }, "Write");

export function startWrites() {
  on("status", onStatus);
}
