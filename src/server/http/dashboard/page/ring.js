// The live diagram: the nodes with their menus, and the messages between them. The style sheet
// places the nodes; links and messages are drawn on a canvas behind them. Each moving dot stands
// for messages that a node has counted in its `traffic` events.

import { byId, cssColor, h, reducedMotion, setClass, setText } from "./dom.js";
import { faultMenu } from "./faults.js";
import { onShown } from "./router.js";
import { healthOf, isSolo, nodes, on, ownReport, roleOf } from "./state.js";
import { writeButton } from "./writes.js";
import { list } from "./format.js";

// The canvas has this many units in one `rem`, so the dots grow with the text.
const UNITS_PER_REM = 16;
// The gap between a node and its links.
const LINK_GAP = 4;
const CROSS_RADIUS = 7;
// The middle of a long link may lie behind another node, so its cross stays near its start.
const CROSS_DISTANCE_MAX = 64;
const FLIGHTS_MAX = 240;
// How long a dot moves. Real messages take less than a millisecond, which nobody could see.
const FLIGHT_MS = 520;
const BALLOT_FLIGHT_MS = 800;
// The interval between the `traffic` events of a node.
const REPORT_MS = 400;
// If a link had no response for this long, its messages are shown as lost.
const LOST_AFTER_MS = 1000;

const KINDS = {
  heartbeat: { name: "Heartbeat", color: "--m-heartbeat", size: 2.4 },
  append: { name: "Entries", color: "--m-append", size: 4 },
  probe: { name: "Probe", color: "--m-probe", size: 2.6, hollow: true },
  suspicion_poll: { name: "Suspicion", color: "--m-suspicion", size: 5, square: true, ballot: true },
  prevote: { name: "Pre-vote", color: "--m-prevote", size: 5, square: true, ballot: true },
  vote: { name: "Vote", color: "--m-vote", size: 6, ballot: true },
  transfer: { name: "Transfer", color: "--m-transfer", size: 7, ballot: true },
  snapshot: { name: "Snapshot", color: "--m-snapshot", size: 6, square: true },
};

const canvas = byId("ring-canvas");
const diagram = byId("ring-nodes");
const context = canvas.getContext("2d");
/** The centre of each node, and half its width and height, in the canvas's units. */
const positions = new Map();
const drawn = new Map();
/** The directions that an injected fault has cut, each as "FROM TO". */
let cuts = new Set();
let flights = [];
let colors = {};
const sentAt = new Map();
const respondedAt = new Map();
let running = false;
let lastFrame = 0;

// ---- Nodes ----

const isVisible = () => !document.hidden && canvas.offsetParent !== null;
const isCut = (from, to) => cuts.has(`${from} ${to}`);

function makeNode(name) {
  const menu = faultMenu(name);
  const write = writeButton(name);
  return { element: h("li", { class: "ring-node", "data-node": name }, h("strong", { title: name }, name), write, menu.element), menu, write };
}

function cutDirections({ id, cut_links }) {
  return Object.entries(cut_links).flatMap(([peer, direction]) => [...(direction === "in" ? [] : [`${id} ${peer}`]), ...(direction === "out" ? [] : [`${peer} ${id}`])]);
}

function show() {
  const all = nodes();
  if (all.map((node) => node.id).join() !== [...drawn.keys()].join()) {
    drawn.clear();
    for (const { id } of all) drawn.set(id, makeNode(id));
    diagram.replaceChildren(...[...drawn.values()].map(({ element }) => element));
    resize();
  }
  for (const node of all) {
    const { element, menu, write } = drawn.get(node.id);
    write.disabled = !ownReport(node.id);
    const role = isSolo(node) ? "solo" : (roleOf(node)?.toLowerCase() ?? "");
    setClass(element, `ring-node ${role}${healthOf(node) === "healthy" ? "" : " unhealthy"}`);
    menu.update(node);
  }
  const unheard = all.filter((node) => node.healthy && !ownReport(node.id)).map((node) => node.id);
  setText(byId("unreached"), unheard.length ? `This page does not get the messages of ${list(unheard)}.` : "");
  cuts = new Set(all.flatMap(cutDirections));
  const cutLinks = [...cuts].map((cut) => cut.replace(" ", " to "));
  setText(byId("ring-cuts"), cuts.size ? `Cut links: ${cutLinks.join(", ")}` : "");
  run();
}

// ---- Messages ----

function onTraffic({ node, sent }) {
  const at = performance.now();
  for (const message of sent) {
    const { kind } = message;
    if (!positions.has(node) || !positions.has(message.to) || node === message.to) continue;
    const link = `${node} ${message.to}`;
    if (message.count) sentAt.set(link, at);
    if (message.responded || message.rejected) respondedAt.set(link, at);
    if (!KINDS[kind]) continue;
    // The legend explains only the kinds that have occurred.
    legend.get(kind).hidden = false;
    if (reducedMotion.matches || !isVisible()) continue;
    if (KINDS[kind].ballot) launchBallot(node, message, kind, at);
    else launch(node, message, kind, at);
  }
  if (flights.length || reducedMotion.matches) run();
}

function fly(flight) {
  if (flights.length < FLIGHTS_MAX) flights.push(flight);
}

function launch(node, { to, count }, kind, at) {
  // Show twice as many dots for four times as many messages. Spread them over the time in which
  // they were sent.
  const dots = Math.min(3, Math.ceil(Math.sqrt(count / 2)));
  // Responses may be counted in a later report, so a single report does not show which messages
  // were lost.
  const lost = at - (respondedAt.get(`${node} ${to}`) ?? at) > LOST_AFTER_MS;
  if (!respondedAt.has(`${node} ${to}`)) respondedAt.set(`${node} ${to}`, at);
  for (let i = 0; i < dots; i += 1) {
    const start = at + ((i + 0.5) / dots) * REPORT_MS;
    fly({ from: node, to, kind, start, duration_ms: FLIGHT_MS, lost, echo: kind === "append" || kind === "snapshot" });
  }
}

/** Shows election messages and their responses: granted, denied, or none. */
function launchBallot(node, { to, count, responded = 0, granted = 0 }, kind, at) {
  const flight = { kind, duration_ms: BALLOT_FLIGHT_MS };
  for (let i = 0; i < Math.min(count, 2); i += 1) fly({ ...flight, from: node, to, start: at + i * 70 });
  // The real response comes within milliseconds. Its dot starts when the dot of the request has
  // arrived.
  const back = { ...flight, from: to, to: node, start: at + BALLOT_FLIGHT_MS };
  if (granted) fly({ ...back, reply: "granted" });
  else if (responded) fly({ ...back, reply: "denied" });
}

/**
 * Returns the point at `t` (0 to 1) on the path between two nodes. Each direction has its own path,
 * bent to the right.
 */
function pointOnLink(from, to, t) {
  const [a, b] = [positions.get(from), positions.get(to)];
  const [dx, dy] = [b.x - a.x, b.y - a.y];
  const length = Math.hypot(dx, dy) || 1;
  // The share of the path that lies within a node.
  const inside = (node) => Math.min(node.halfWidth / Math.abs(dx), node.halfHeight / Math.abs(dy)) + LINK_GAP / length;
  const u = inside(a) + (1 - inside(a) - inside(b)) * t;
  const bend = Math.sin(Math.PI * t) * 10;
  return { x: a.x + dx * u - (dy / length) * bend, y: a.y + dy * u + (dx / length) * bend };
}

function draw(now) {
  context.clearRect(0, 0, canvas.width, canvas.height);
  drawLinks(now);
  const next = [];
  for (const flight of flights) {
    if (isCut(flight.from, flight.to)) continue;
    const t = (now - flight.start) / flight.duration_ms;
    if (t < 0) {
      next.push(flight);
    } else if (t < 1 && positions.has(flight.from) && positions.has(flight.to)) {
      drawFlight(flight, t);
      next.push(flight);
    } else if (flight.echo && !flight.lost && next.length < FLIGHTS_MAX) {
      next.push({ ...flight, from: flight.to, to: flight.from, start: now, echo: false, reply: "plain" });
    }
  }
  flights = next;
}

function drawLinks(now) {
  const names = [...positions.keys()];
  context.lineCap = "round";
  for (let i = 0; i < names.length; i += 1) {
    for (let j = i + 1; j < names.length; j += 1) {
      const last = Math.max(sentAt.get(`${names[i]} ${names[j]}`) ?? -1e9, sentAt.get(`${names[j]} ${names[i]}`) ?? -1e9);
      const activity = Math.max(0, 1 - (now - last) / 1500);
      const [a, b] = [pointOnLink(names[i], names[j], 0), pointOnLink(names[i], names[j], 1)];
      const hasCut = isCut(names[i], names[j]) || isCut(names[j], names[i]);
      context.strokeStyle = colors[hasCut ? "--bad" : "--edge"];
      context.lineWidth = 1 + (reducedMotion.matches ? 2.5 * activity : 0.5 * activity);
      context.setLineDash(hasCut || now - last > 3000 ? [3, 5] : []);
      drawLine(a.x, a.y, b.x, b.y);
      context.setLineDash([]);
      if (hasCut) drawCross(a, b);
    }
  }
}

function drawLine(x1, y1, x2, y2) {
  context.beginPath();
  context.moveTo(x1, y1);
  context.lineTo(x2, y2);
  context.stroke();
}

function drawCross(a, b) {
  const share = Math.min(0.5, CROSS_DISTANCE_MAX / Math.hypot(b.x - a.x, b.y - a.y));
  const x = a.x + (b.x - a.x) * share;
  const y = a.y + (b.y - a.y) * share;
  context.lineWidth = 3.5;
  drawLine(x - CROSS_RADIUS, y - CROSS_RADIUS, x + CROSS_RADIUS, y + CROSS_RADIUS);
  drawLine(x - CROSS_RADIUS, y + CROSS_RADIUS, x + CROSS_RADIUS, y - CROSS_RADIUS);
}

function drawFlight(flight, t) {
  const kind = KINDS[flight.kind];
  // Lost messages fade out half-way.
  if (flight.lost && t > 0.6) return;
  const { x, y } = pointOnLink(flight.from, flight.to, t);
  const color = flight.reply === "granted" ? colors["--good"] : flight.reply === "denied" ? colors["--bad"] : colors[kind.color];
  const size = flight.reply ? kind.size * 0.72 : kind.size;
  context.globalAlpha = flight.lost ? 1 - t / 0.6 : flight.reply === "plain" ? 0.55 : 1;
  if (kind.ballot) drawTrail(flight, t, color, size);
  context.fillStyle = color;
  context.strokeStyle = color;
  context.lineWidth = 1.6;
  context.beginPath();
  if (kind.square) {
    context.moveTo(x, y - size);
    context.lineTo(x + size, y);
    context.lineTo(x, y + size);
    context.lineTo(x - size, y);
    context.closePath();
  } else {
    context.arc(x, y, size, 0, 2 * Math.PI);
  }
  if (kind.hollow) context.stroke();
  else context.fill();
  context.globalAlpha = 1;
}

function drawTrail(flight, t, color, size) {
  context.strokeStyle = color;
  context.lineWidth = size;
  const alpha = context.globalAlpha;
  for (let step = 1; step <= 6; step += 1) {
    const [a, b] = [t - step * 0.025, t - (step - 1) * 0.025];
    if (a < 0) break;
    const [from, to] = [pointOnLink(flight.from, flight.to, a), pointOnLink(flight.from, flight.to, b)];
    context.globalAlpha = alpha * 0.4 * (1 - step / 7);
    drawLine(from.x, from.y, to.x, to.y);
  }
  context.globalAlpha = alpha;
}

// ---- Frames ----

function frame(now) {
  if (!isVisible()) {
    running = false;
    flights = [];
    return;
  }
  // About 30 frames per second are smooth enough, and half the work.
  if (now - lastFrame > 30) {
    lastFrame = now;
    draw(now);
  }
  running = flights.length > 0;
  if (running) requestAnimationFrame(frame);
}

function run() {
  if (running) return;
  running = true;
  requestAnimationFrame(frame);
}

function resize() {
  if (!canvas.clientWidth) return;
  canvas.width = Math.round(canvas.clientWidth * devicePixelRatio);
  canvas.height = Math.round(canvas.clientHeight * devicePixelRatio);
  const unit = parseFloat(getComputedStyle(document.documentElement).fontSize) / UNITS_PER_REM;
  context.scale(unit * devicePixelRatio, unit * devicePixelRatio);
  positions.clear();
  for (const [name, { element }] of drawn) {
    const halfWidth = element.offsetWidth / unit / 2;
    const halfHeight = element.offsetHeight / unit / 2;
    positions.set(name, { x: element.offsetLeft / unit + halfWidth, y: element.offsetTop / unit + halfHeight, halfWidth, halfHeight });
  }
  draw(performance.now());
}

function readColors() {
  colors = {};
  for (const name of ["--edge", "--good", "--bad", ...Object.values(KINDS).map((kind) => kind.color)]) colors[name] = cssColor(name);
  draw(performance.now());
}

// ---- Legend ----

const legend = new Map();

function startLegend() {
  for (const [kind, { name, color, square, hollow }] of Object.entries(KINDS)) {
    const swatch = h("i", { class: `swatch${square ? " square" : ""}${hollow ? " hollow" : ""}`, "aria-hidden": "true" });
    swatch.style.setProperty("--swatch", `var(${color})`);
    legend.set(kind, h("li", { hidden: true }, swatch, name));
  }
  byId("ring-legend").append(...legend.values());
}

export function startRing() {
  startLegend();
  readColors();
  new ResizeObserver(resize).observe(canvas);
  matchMedia("(prefers-color-scheme: dark)").addEventListener("change", readColors);
  for (const topic of ["status", "leader", "streams"]) on(topic, show);
  on("traffic", onTraffic);
  // Both views show this one diagram, so that one can inject a fault under load.
  for (const view of ["cluster", "load"]) onShown(view, () => byId(`${view}-ring`).append(byId("ring-card")));
}
