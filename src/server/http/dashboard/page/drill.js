// Injects faults into single nodes, after the user has confirmed. The command goes to any reachable
// node, which forwards it. So even a node that is unreachable from this browser can be restored.

import { adminTokenFor } from "./access.js";
import { requestJson, showBusy, showError } from "./api.js";
import { confirm } from "./confirm.js";
import { announce, byId, h, setClass, setText } from "./dom.js";
import { nodes, on, state } from "./state.js";
import { reachable } from "./streams.js";

const message = byId("drill-message");

const durations = (seconds) => seconds.map((s) => (s ? [String(s * 1000), `${s} s`] : ["", "until it is restored"]));

const FAULTS = {
  crash: {
    name: "Crash",
    text: (node) => `The process of ${node} exits immediately, as by SIGKILL. A supervisor such as systemd must restart it.`,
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

/**
 * Returns the node to which a command for `target` is sent. Prefers nodes whose token is known, and
 * nodes other than `target`.
 */
export function adminNode(target) {
  const up = reachable();
  const known = up.filter((node) => adminTokenFor(node));
  const others = (names) => names.find((node) => node !== target);
  return others(known) ?? known[0] ?? others(up) ?? up[0] ?? state.primary;
}

async function sendAdmin(action, path, body, target) {
  const node = adminNode(target);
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
    message.textContent = `${response.node ?? node}: ${response.done ?? "done"}`;
    message.className = "message good";
    announce(message.textContent);
  } catch (error) {
    if (error.code === "unreachable" && body.action === "crash" && node === target) {
      message.textContent = `${target} crashed before it could respond, as requested.`;
      message.className = "message good";
      return;
    }
    showError(message, action, error);
  }
}

async function fail(action, node) {
  const { name, text, choice } = FAULTS[action];
  const chosen = await confirm({ title: `${name} ${node}?`, text: text(node), action: `${name} ${node}`, choice });
  if (chosen === null) return;
  const body = { action, node };
  if (chosen) body.duration_ms = Number(chosen);
  await sendAdmin(`${action} ${node}`, "/admin/faults", body, node);
}

async function restore(node) {
  await sendAdmin(`restore ${node}`, "/admin/faults/end", { node }, null);
}

async function transfer(node) {
  const yes = await confirm({
    title: `Make ${node} the leader?`,
    text: `Leadership moves to ${node}. No request fails, and none waits longer than a few milliseconds.`,
    action: `Transfer to ${node}`,
  });
  if (yes !== null) await sendAdmin(`transfer leadership to ${node}`, "/admin/transfer-leader", { to: node }, null);
}

const cards = new Map();

function makeCard(name) {
  const role = h("span", { class: "pill" });
  const button = (label, act, style = "") => {
    const element = h("button", { type: "button", class: `small ${style}`, "aria-label": `${label} ${name}` }, label);
    element.addEventListener("click", act);
    return element;
  };
  const lead = button("Make leader", () => transfer(name));
  const restoreButton = button("Restore", () => restore(name));
  const element = h(
    "li",
    { class: "drill-node" },
    h("h3", {}, name, " ", role),
    h("div", { class: "buttons" }, ...Object.keys(FAULTS).map((action) => button(FAULTS[action].name, () => fail(action, name), "danger")), restoreButton, lead),
  );
  return { element, role, lead };
}

function show() {
  const all = nodes();
  const container = byId("drill-nodes");
  for (const [name, card] of cards) {
    if (all.some((node) => node.id === name)) continue;
    card.element.remove();
    cards.delete(name);
  }
  for (const node of all) {
    if (!cards.has(node.id)) {
      cards.set(node.id, makeCard(node.id));
      container.append(cards.get(node.id).element);
    }
    const { role, lead } = cards.get(node.id);
    const isLeader = state.leader.id === node.id;
    const label = node.mode === "faulted" ? "faulted" : node.mode === "solo" ? "solo" : node.healthy ? (isLeader ? "Leader" : node.role) : "down";
    setText(role, label);
    setClass(role, `pill ${{ faulted: "bad", solo: "warn", down: "bad", Leader: "leader" }[label] ?? ""}`);
    lead.disabled = isLeader || !node.healthy || !node.voter;
  }
}

export function startDrill() {
  on("status", show);
  on("leader", show);
}
