// The menu on each node of the diagram: it injects a fault, ends one, or transfers leadership. A
// command goes to the own node, which forwards it. Start at `faultMenu`.

import { postAsAdmin } from "./api.js";
import { confirm } from "./confirm.js";
import { byId, h } from "./dom.js";
import { Outcome } from "./outcome.js";
import { roleOf, state, workingLeader } from "./state.js";
import { isOwnNodeGone, ownNode, reachable } from "./streams.js";
import { sendWrite } from "./writes.js";

const outcome = new Outcome(byId("fault-outcome"));

/** `field` is the field of the request that takes the chosen time, in milliseconds. */
const FAULTS = {
  crash: {
    name: "Crash",
    text: (node) => `The process of ${node} exits immediately, as by SIGKILL, and later starts again. A supervised node starts again at once.`,
    field: "restart_after_ms",
    seconds: [5, 20, 60],
  },
  freeze: {
    name: "Freeze",
    text: (node) => `The process of ${node} is suspended, as by SIGSTOP, and resumes by itself. Its connections stay open.`,
    field: "duration_ms",
    seconds: [2, 5, 10],
  },
  isolate: {
    name: "Isolate",
    text: (node) => `${node} is partitioned from the other nodes, as if its cable were pulled.`,
    field: "duration_ms",
    seconds: [10, 30],
  },
};

/**
 * Sends an admin command, and then calls `done`. The verdict shows its effect, so a success has no
 * message.
 */
function sendAdmin(action, path, body, done = () => {}) {
  // The request gets no signal: a later command must not cancel it.
  outcome.run(action, async () => {
    await postAsAdmin(action, path, body, ownNode(state.home));
    done();
  });
}

async function inject(action, node) {
  const { name, text, field, seconds } = FAULTS[action];
  const options = seconds.map((s) => [String(s * 1000), `${s} s`]);
  // Only the node itself reports its isolation. Without its stream, the page could not offer
  // Restore.
  const isWatched = action === "isolate" && reachable().includes(node);
  if (isWatched) options.push(["", "until it is restored"]);
  // An isolated leader accepts an entry only until it notices its isolation. A person cannot click that fast.
  const getsWrite = isWatched && state.leader.id === node;
  const more = getsWrite ? " Immediately afterwards, this page sends it a temporary test record. Watch what happens to that entry in its log." : "";
  // The nodes of a temporary cluster are supervised.
  const hasChoice = action !== "crash" || !state.status.temporary;
  const chosen = await confirm({ title: `${name} ${node}?`, text: text(node) + more, action: `${name} ${node}`, options: hasChoice ? options : [] });
  if (chosen === null) return;
  const body = { action, node };
  if (chosen) body[field] = Number(chosen);
  sendAdmin(`${action} ${node}`, "/admin/faults", body, () => getsWrite && sendWrite(node));
}

async function transfer(node) {
  const text = `Leadership moves to ${node}. Requests wait for a moment, and none fails.`;
  if ((await confirm({ title: `Make ${node} the leader?`, text, action: `Transfer to ${node}`, options: [] })) === null) return;
  sendAdmin(`transfer leadership to ${node}`, "/admin/transfer-leader", { to: node });
}

/** Closes the open menu, unless `target` is its own summary. */
function closeMenu(target) {
  const menu = document.querySelector(".faults details[open]");
  if (!menu || menu.firstChild.contains(target)) return;
  if (menu.contains(document.activeElement)) menu.firstChild.focus();
  menu.open = false;
}

/**
 * Returns the menu of the node `name`, and a function that adapts it to the node's status. It is a
 * split button: the likeliest action needs one click, and an arrow opens the others.
 */
export function faultMenu(name) {
  const button = (label, click, style) => h("button", { type: "button", class: style, "aria-label": `${label} ${name}`, click }, label);
  const fault = (action) => button(FAULTS[action].name, () => inject(action, name));
  const crash = fault("crash");
  const restore = button("Restore", () => sendAdmin(`restore ${name}`, "/admin/faults/end", { node: name }), "primary");
  const lead = button("Make leader", () => transfer(name));
  const others = h("details", {}, h("summary", { "aria-label": `More faults for ${name}` }), h("div", {}, fault("freeze"), fault("isolate"), lead));
  const element = h("div", { class: "faults" }, crash, restore, others);
  const update = (node) => {
    const takesCommands = roleOf(node) !== null && !node.faults.includes("freeze") && !isOwnNodeGone();
    // The node keeps its size, so that the diagram does not move.
    element.classList.toggle("away", !takesCommands);
    restore.hidden = !node.faults.length;
    crash.hidden = !restore.hidden;
    lead.hidden = !node.voter || !node.healthy || !restore.hidden || [null, name].includes(workingLeader());
  };
  return { element, update };
}

export function startFaults() {
  addEventListener("hashchange", () => outcome.clear());
  addEventListener("click", ({ target }) => closeMenu(target), { capture: true });
  addEventListener("keydown", ({ key }) => key === "Escape" && closeMenu(null));
}
