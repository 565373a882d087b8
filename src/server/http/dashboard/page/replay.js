// Replays the last failover step by step. A node makes the timeline, its sentences and its diagram
// (`GET /cluster/failover`). This module veils the part of the diagram after the present step.

import { requestJson } from "./api.js";
import { byId, h, setAttr, setText, svg } from "./dom.js";
import { currentView } from "./router.js";
import { nodes, on, state } from "./state.js";

// When to fetch the timeline after a change. A node that is healthy again may still be catching up.
const FETCH_DELAYS_MS = [300, 2500];
// In a diagram that scrolls, the present step is this far down.
const STEP_POSITION = 0.8;
// The names of the nodes lie between these heights of the diagram's view box. The lanes follow.
const NAMES_TOP_Y = 24;
const LANES_TOP_Y = 44;
const KEYS = { ArrowLeft: -1, ArrowRight: 1 };

const picture = byId("replay-picture");
const veil = svg("rect", { class: "veil", width: "100%", height: "100%" });

/** The shown `{term, timeline}`, or null. */
let failover = null;
/** The present step, counted from 1. At 0, the whole diagram is shown. */
let position = 0;
/** The state of the cluster for which the timeline was last fetched. */
let fetchedFor = "";
let timers = [];
let generation = 0;

/** Rounds like the diagram. */
const milliseconds = (ms) => `${ms.toFixed(ms < 10 ? 1 : 0)} ms`;

function showStep(wanted) {
  const { steps } = failover.timeline;
  position = Math.max(0, Math.min(steps.length, wanted));
  const step = steps[position - 1];
  const isLast = position === steps.length;
  setText(byId("replay-time"), step ? `Step ${position} of ${steps.length}, at ${milliseconds(step.at_ms)}` : `${steps.length} steps`);
  setText(byId("replay-sentence"), step?.sentence ?? "Press Next, or the right arrow key, to go through this failover step by step.");
  // A disabled button would lose the focus.
  setAttr(byId("replay-back"), "aria-disabled", !step);
  setAttr(byId("replay-next"), "aria-disabled", isLast);
  setAttr(veil, "visibility", step && !isLast ? null : "hidden");
  if (step) setAttr(veil, "y", picture.querySelectorAll("g.step")[position - 1].dataset.y);
  picture.classList.toggle("stepping", Boolean(step));
  if (step) scrollToStep(step);
  else picture.scrollTo(0, 0);
}

/** Scrolls to the edge of the veil, and on a phone also to the node of `step`. */
function scrollToStep(step) {
  const view = picture.getBoundingClientRect();
  picture.scrollTop += veil.getBoundingClientRect().top - view.top - view.height * STEP_POSITION;
  const lane = failover.timeline.lanes.findIndex(({ node }) => node === step.node);
  const name = picture.querySelectorAll(".node")[lane];
  if (name) picture.scrollLeft += name.getBoundingClientRect().left - view.left - view.width / 2;
}

/** Shows the diagram in three parts, so that the summary can wrap and the names stay in view. */
function draw(diagram) {
  const lanes = new DOMParser().parseFromString(diagram, "image/svg+xml").documentElement;
  const { width, height } = lanes.viewBox.baseVal;
  const names = svg("svg", { class: "names", viewBox: `0 ${NAMES_TOP_Y} ${width} ${LANES_TOP_Y - NAMES_TOP_Y}` }, ...lanes.querySelectorAll(".node"));
  const summary = lanes.querySelector(".summary");
  summary.remove();
  lanes.setAttribute("viewBox", `0 ${LANES_TOP_Y} ${width} ${height - LANES_TOP_Y}`);
  lanes.append(veil);
  picture.style.setProperty("--width", width);
  picture.replaceChildren(h("p", {}, summary.textContent), names, lanes);
}

function show(next) {
  const isSame = next?.term === failover?.term;
  // A node forgets its history when it restarts, so a later response may know less. One that knows
  // the same may still differ by a millisecond, because each response aligns the nodes' clocks
  // anew.
  if (isSame && next?.timeline.steps.length <= failover?.timeline.steps.length) return;
  failover = next;
  byId("replay").hidden = !failover;
  byId("no-replay").hidden = Boolean(failover);
  if (!failover) return;
  draw(failover.diagram);
  showStep(isSame ? position : 0);
}

async function load() {
  generation += 1;
  const current = generation;
  try {
    const response = await requestJson("/cluster/failover", { node: state.primary });
    if (current === generation) show(response.failover);
  } catch (error) {
    // If the node has failed meanwhile, the verdict says so, and the next status fetches again.
    if (error.code === "unreachable") fetchedFor = "";
  }
}

/**
 * Fetches the timeline only after a change that may extend it, because the node asks all members
 * for it.
 */
function onStatus() {
  const key = JSON.stringify([state.leader.id, state.leader.term, nodes().map((node) => node.healthy)]);
  if (key === fetchedFor || nodes().length === 1 || currentView() !== "cluster") return;
  fetchedFor = key;
  timers.forEach(clearTimeout);
  timers = FETCH_DELAYS_MS.map((delay_ms) => setTimeout(load, delay_ms));
}

function onKey(event) {
  const isTaken = event.altKey || event.ctrlKey || event.metaKey || event.target.closest("dialog, .scroll");
  if (!(event.key in KEYS) || isTaken || !failover || currentView() !== "cluster") return;
  event.preventDefault();
  showStep(position + KEYS[event.key]);
}

export function startReplay() {
  byId("replay-back").addEventListener("click", () => showStep(position - 1));
  byId("replay-next").addEventListener("click", () => showStep(position + 1));
  addEventListener("keydown", onKey);
  on("status", onStatus);
}
