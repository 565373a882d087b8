// The buttons on each node of the diagram: they inject a fault, end it, or transfer leadership. A
// command goes to the own node, which forwards it. So even a node that this browser cannot reach can be
// restored.

import { newId, request, requestJson, showBusy, showError } from "./api.js";
import { confirm } from "./confirm.js";
import { announce, byId, h } from "./dom.js";
import { state } from "./state.js";
import { ownNode, reachable } from "./streams.js";

const message = byId("fault-message");
// A confirmation soon becomes outdated. The banner shows a fault for as long as it lasts.
const DONE_SHOWN_MS = 8000;
let hideTimer;

const durations = (seconds) => seconds.map((s) => (s ? [String(s * 1000), `${s} s`] : ["", "until it is restored"]));

const FAULTS = {
  crash: {
    name: "Crash",
    text: (node) => `The process of ${node} exits immediately, as by SIGKILL. ${state.status?.temporary ? "This cluster starts it again at once." : "It stays down unless a supervisor restarts it."}`,
  },
  freeze: {
    name: "Freeze",
    text: (node) => `The process of ${node} is suspended, as by SIGSTOP, and resumes automatically. Its connections stay open.`,
    choice: { label: "For", options: durations([2, 5, 10]) },
  },
  isolate: {
    name: "Isolate",
    text: (node) => `${node} is partitioned from the other nodes, as if its cable were pulled.`,
    choice: { label: "For", options: durations([10, 30, 0]) },
  },
};

function showDone(text) {
  message.textContent = text;
  message.className = "message good";
  announce(text);
  clearTimeout(hideTimer);
  hideTimer = setTimeout(() => {
    message.hidden = message.classList.contains("good");
  }, DONE_SHOWN_MS);
}

/** Returns true if the command was executed. */
async function sendAdmin(action, path, body) {
  const node = ownNode(state.home);
  showBusy(message, `Sending to ${node}…`);
  try {
    const response = await requestJson(path, {
      method: "POST",
      body: JSON.stringify(body),
      headers: { "Content-Type": "application/json" },
      node,
      admin: true,
      why: `To ${action}, ${node} requires its admin token.`,
    });
    showDone(`${response.node}: ${response.done}`);
    return true;
  } catch (error) {
    showError(message, action, error);
    if (error.status === 503 && body.node) message.append(` If the process of ${body.node} has ended, start it on its machine.`);
    return false;
  }
}

/** Gives an isolated leader an entry that it cannot commit. It accepts one only until it notices its isolation. */
function sendTestWrite(node) {
  // The write is meant to fail. If it succeeds, its test record expires.
  request("/api/commit", { method: "POST", node, headers: { "X-Test-Run": newId() } }).catch(() => {});
}

async function inject(action, node) {
  const { name, text, choice } = FAULTS[action];
  const getsWrite = action === "isolate" && state.leader.id === node && reachable().includes(node);
  const more = getsWrite ? " This page then sends it one test write. Watch that entry in the log." : "";
  const chosen = await confirm({ title: `${name} ${node}?`, text: text(node) + more, action: `${name} ${node}`, choice });
  if (chosen === null) return;
  const body = { action, node };
  if (chosen) body.duration_ms = Number(chosen);
  const isDone = await sendAdmin(`${action} ${node}`, "/admin/faults", body);
  if (isDone && getsWrite) sendTestWrite(node);
}

async function transfer(node) {
  const yes = await confirm({
    title: `Make ${node} the leader?`,
    text: `Leadership moves to ${node}. Requests wait for a moment, and none fails.`,
    action: `Transfer to ${node}`,
  });
  if (yes !== null) await sendAdmin(`transfer leadership to ${node}`, "/admin/transfer-leader", { to: node });
}

/** Returns the buttons of the node `name`, and a function that adapts them to its status. */
export function faultButtons(name) {
  const button = (label, click, style) => h("button", { type: "button", class: style, "aria-label": `${label} ${name}`, click }, label);
  const faults = Object.entries(FAULTS).map(([action, fault]) => button(fault.name, () => inject(action, name), "danger"));
  const restore = button("Restore", () => sendAdmin(`restore ${name}`, "/admin/faults/end", { node: name }), "primary");
  const lead = button("Make leader", () => transfer(name));
  const update = (node) => {
    // A node that nobody reaches may have a fault that this page cannot see.
    restore.hidden = node.healthy && !node.faults.length;
    lead.hidden = !restore.hidden;
    lead.disabled = state.leader.id === name || !node.voter;
  };
  return { element: h("div", { class: "buttons" }, ...faults, restore, lead), update };
}
