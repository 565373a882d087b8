// The cluster overview: tiles, the node table, a summary of problems, and the source of the data.

import { announce, byId, h, setAttr, setClass, setText, svg } from "./dom.js";
import { isOwnMachine, isProxied, nodeAddress, nodeUrl, nodes, on, state } from "./state.js";
import { NONE, clockTime, duration, faultState, list, millis, number, plural, rate, sentence } from "./format.js";

const COLUMNS = [
  ["Role", (node) => node.role],
  ["Health", null],
  ["Term", (node) => number(node.term), "n"],
  ["Commit", (node) => number(node.commit), "n"],
  ["Applied", (node) => number(node.applied), "n"],
  ["Lag", (node) => number(node.lag), "n"],
  ["Contact", (node) => (node.id === state.status.node ? "self" : millis(node.last_contact_ms)), "n", true],
  ["Round trip", (node) => (node.id === state.status.node ? NONE : millis(node.rtt_ms)), "n"],
  ["fsync p99", (node) => millis(node.fsync_p99_ms), "n"],
  ["CPU", null, "n"],
  ["Memory", (node) => `${node.mem_pct.toFixed(1)} %`, "n"],
  ["Req/s", (node) => rate(node.qps_1m), "n"],
  ["p95", (node) => (node.p95_ms > 0 ? millis(node.p95_ms) : NONE), "n"],
  ["Up", (node) => duration(node.uptime_s * 1000).split(" ").slice(0, 2).join(" "), "n"],
];

const SPARK_POINTS = 60;
// How long a healthy node must be unreachable before the page reports it. A restarting node is back
// sooner.
const UNREACHABLE_MS = 5000;
const sparks = { commit: [], qps: [] };
const rows = new Map();
let lastCommit = null;

// ---- Tiles ----

function tile(name, big, more, tone = "") {
  setText(byId(`tile-${name}`), big);
  setClass(byId(`tile-${name}`), `big ${tone}`);
  if (more !== null) setText(byId(`tile-${name}-more`), more);
}

/** Returns the leader, or null if there is none that can commit. */
const workingLeader = () => (state.status?.quorum || state.leader.term > state.status?.term ? state.leader.id : null);

function showLeader() {
  const { term, since_ms } = state.leader;
  const id = workingLeader();
  const since = since_ms ? `, since ${formatSince(since_ms)}` : "";
  tile("leader", id ?? "none", `term ${term}${id ? since : ""}`, id ? "" : "bad");
  for (const [name, row] of rows) setClass(row.element, rowClass(row.node, name === id));
}

function formatSince(since_ms) {
  const day = new Date(since_ms).toDateString() === new Date().toDateString();
  return day ? clockTime(since_ms).slice(0, 8) : new Date(since_ms).toLocaleString("en-GB", { dateStyle: "medium", timeStyle: "short" });
}

function showTiles(all) {
  const { status } = state;
  const voters = all.filter((node) => node.voter);
  const isUp = (node) => node.healthy && node.mode !== "faulted";
  const up = voters.filter(isUp);
  const me = status.nodes.find((node) => node.id === status.node);
  const solo = me?.mode === "solo";
  const lack = !status.quorum && up.length > voters.length / 2 ? ", no working leader" : "";
  tile("quorum", status.quorum ? "reached" : solo ? "solo" : "lost", `${up.length} of ${plural(voters.length, "voter")} up${lack}`, status.quorum ? "good" : solo ? "warn" : "bad");
  byId("tile-voters").replaceChildren(...voters.map((node) => h("span", { class: isUp(node) ? "dot" : "dot down", title: `${node.id} is ${faultState(node) || (isUp(node) ? "up" : "down")}` })));
  const records = Math.max(0, ...all.map((node) => node.records));
  const commit = Math.max(0, ...all.map((node) => node.commit));
  const unit = records === 1 ? "record" : "records";
  tile("ledger", number(records), `${unit}, log index ${number(commit)}`);
  const qps = all.reduce((sum, node) => sum + (node.healthy ? node.qps_1m : 0), 0);
  const p95 = Math.max(0, ...all.filter((node) => node.healthy).map((node) => node.p95_ms));
  tile("load", `${rate(qps)}/s`, p95 > 0 ? `requests, p95 ${millis(p95)}` : "no requests this minute");
}

function spark() {
  if (!state.status) return;
  const all = state.status.nodes;
  const commit = Math.max(0, ...all.map((node) => node.commit));
  sparks.commit.push(lastCommit === null ? 0 : Math.max(0, commit - lastCommit));
  lastCommit = commit;
  sparks.qps.push(all.reduce((sum, node) => sum + (node.healthy ? node.qps_1m : 0), 0));
  for (const [name, points] of Object.entries(sparks)) {
    while (points.length > SPARK_POINTS) points.shift();
    const top = Math.max(1, ...points);
    const x = (i) => ((i + SPARK_POINTS - points.length) / (SPARK_POINTS - 1)) * 100;
    const line = points.map((value, i) => `${x(i).toFixed(1)},${(23 - (value / top) * 21).toFixed(1)}`);
    const element = byId(`spark-${name}`);
    if (!element.firstChild) element.append(svg("polyline", { class: "spark-fill" }), svg("polyline", { class: "spark-line" }));
    element.firstChild.setAttribute("points", `${x(0).toFixed(1)},24 ${line.join(" ")} 100,24`);
    element.lastChild.setAttribute("points", line.join(" "));
  }
  setText(byId("spark-commit-now"), `${number(sparks.commit.at(-1))}/s`);
}

// ---- The table ----

const rowClass = (node, isLeader) => `node-row${isLeader ? " leads" : ""}${node.healthy ? "" : " down"}`;

function makeRow(node) {
  const link = h("a", { target: "_blank", rel: "noopener" }, node.id);
  const where = h("small");
  const cells = new Map();
  const element = h("tr", { role: "row" }, h("th", { scope: "row", role: "rowheader" }, link, where));
  for (const [name, , style] of COLUMNS) {
    const cell = h("td", { role: "cell", class: style ?? "", "data-label": name });
    cells.set(name, cell);
    element.append(cell);
  }
  const role = h("span", { class: "pill" });
  const mode = h("span", { class: "pill warn", hidden: true });
  cells.get("Role").append(role, mode);
  const health = h("span", { class: "pill" });
  const detail = h("small");
  cells.get("Health").append(health, detail);
  const bar = h("i", { class: "bar", "aria-hidden": "true" });
  const cpu = h("span");
  cells.get("CPU").append(bar, cpu);
  return { element, link, where, cells, role, mode, health, detail, bar, cpu, node };
}

function fillRow(row, node) {
  row.node = node;
  const address = nodeAddress(node);
  // A page from another machine may come from any device.
  if (!isProxied() && isOwnMachine(nodeUrl(node))) setAttr(row.link, "href", `${nodeUrl(node)}/`);
  setText(row.where, address);
  const isLeader = state.leader.id === node.id;
  setClass(row.element, rowClass(node, isLeader));
  setText(row.role, isLeader ? "Leader" : node.role);
  setClass(row.role, `pill ${isLeader ? "leader" : node.role === "Candidate" ? "warn" : ""}`);
  row.mode.hidden = node.mode === "normal" || (node.mode === "faulted" && node.faults.length > 0) || node.role === "Unknown";
  setText(row.mode, node.mode);
  setClass(row.mode, `pill ${["faulted", "failed"].includes(node.mode) ? "bad" : "warn"}`);
  const unhealthy = node.responds && node.mode === "normal" ? "catching up" : "down";
  const health = node.responds && node.condition && node.condition !== "healthy" ? node.condition : node.healthy ? "healthy" : unhealthy;
  setText(row.health, faultState(node) || health);
  setClass(row.health, `pill ${!node.healthy || node.faults.length ? "bad" : health === "healthy" ? "good" : "warn"}`);
  setText(row.detail, detailOf(node));
  setAttr(row.detail, "title", row.detail.textContent);
  const known = node.responds || node.isSelfReported;
  for (const [name, show, , always] of COLUMNS) {
    if (show && name !== "Role") setText(row.cells.get(name), known || (always && node.last_contact_ms !== null) ? show(node) : NONE);
  }
  setText(row.cpu, known ? `${node.cpu_pct.toFixed(0)} %` : NONE);
  row.bar.style.setProperty("--part", known ? Math.min(1, node.cpu_pct / 100) : 0);
}

function detailOf(node) {
  if (node.faults.length) return "injected fault";
  if (node.isSelfReported) return "self-reported";
  if (!node.healthy) return node.last_error ?? "";
  if (node.transferring) return "transferring leadership";
  return node.role === "Leader" ? "" : node.detector;
}

function showTable(all) {
  const body = byId("nodes").tBodies[0];
  const names = new Set(all.map((node) => node.id));
  for (const [name, row] of rows) {
    if (names.has(name)) continue;
    row.element.remove();
    rows.delete(name);
  }
  for (const node of all) {
    if (!rows.has(node.id)) rows.set(node.id, makeRow(node));
    fillRow(rows.get(node.id), node);
  }
  const wanted = all.map((node) => rows.get(node.id).element);
  if (wanted.some((element, i) => body.children[i] !== element)) body.replaceChildren(...wanted);
}

// ---- Problems, and the source of the data ----

/** Returns the most important message as `[tone, text]`. */
function summary(all) {
  const { status } = state;
  const me = status.nodes.find((node) => node.id === status.node);
  const warnings = (status.warnings ?? []).map(sentence).join(" ");
  if (silent) return ["bad", `No node responds. This page shows the state at ${silentSince}; retrying.`];
  if (["stuck runtime", "missing files"].includes(me?.condition)) return ["bad", warnings];
  const faulted = all.filter((node) => node.faults.length);
  const cause = faulted.length ? `Fault injected: ${list(faulted.map((node) => `${node.id} is ${faultState(node)}`))}. ` : "";
  // The warnings may say why there is no quorum, for example that the node's peers refuse it.
  if (me?.mode === "solo") return ["warn", `${cause}${me.id} reaches no quorum and is in solo mode. It embeds and extracts, but makes no records. ${warnings}`.trim()];
  if (!status.cluster_uuid && warnings) return ["warn", warnings];
  if (!status.quorum) return ["bad", `${cause}No quorum: writes wait until a majority of the voters reach each other. ${cause ? "" : warnings}`.trim()];
  const isHomeDown = state.home !== null && state.primary !== state.home && !faulted.some((node) => node.id === state.home);
  const isReported = (node) => faulted.includes(node) || (isHomeDown && node.id === state.home);
  const down = all.filter((node) => !node.healthy && !isReported(node)).map((node) => node.id);
  const also = down.length ? ` Not healthy: ${list(down)}.` : "";
  if (isHomeDown) {
    return ["warn", `${cause}${state.home}, which this page came from, does not respond, or is cut off. ${state.primary} now provides the data.${also}`];
  }
  const spare = status.can_lose > 0 ? `${status.can_lose} more may fail` : "the next loss costs the quorum";
  if (cause) return ["warn", `${cause}The cluster still has a quorum.${also}`];
  if (down.length) return ["warn", `${also.trim()} ${sentence(spare)}`];
  if (!status.healthy) return ["warn", `Degraded: not all nodes vote and reach each other. ${sentence(spare)}`];
  if (warnings) return ["quiet", warnings];
  const voters = all.filter((node) => node.voter).length;
  return ["good", voters > 1 ? `All ${plural(all.length, "node")} healthy, ${spare}.` : "One node, healthy. A cluster of three nodes would survive its loss."];
}

let silent = false;
let silentSince = "";

function showSummary() {
  if (!state.status) {
    if (silent) banner(["bad", "No node responds yet; retrying."]);
    return;
  }
  banner(summary(nodes()));
}

function banner(what) {
  const element = byId("banner");
  setText(element, what[1]);
  setClass(element, `banner ${what[0]}`);
}

function showLive() {
  const live = byId("live");
  const label = silent ? "no node responds" : state.primary ? `live from ${state.primary}` : "connecting";
  setText(live, label);
  setClass(live, `pill live ${silent ? "bad" : state.primary ? (state.primary === state.home ? "good" : "warn") : ""}`);
}

/** Lists nodes that are healthy but that this browser cannot reach. */
function showUnreachable() {
  if (state.status?.nodes.length > 1 && state.streams.size === 1) {
    setText(byId("unreached"), `At this address, only the messages of ${state.primary} are shown.`);
    return;
  }
  const broken = ([, stream]) => stream.state === "broken" && performance.now() - stream.brokenAt > UNREACHABLE_MS;
  const isHealthy = (name) => state.status?.nodes.find((node) => node.id === name)?.healthy;
  const names = silent ? [] : [...state.streams].filter(broken).map(([name]) => name).filter(isHealthy);
  setText(byId("unreached"), names.length ? `This browser cannot reach ${list(names)}, so ${names.length === 1 ? "its" : "their"} messages are not shown.` : "");
}

function showAll() {
  const { status } = state;
  const all = nodes();
  setText(byId("cluster-name"), status.cluster_name);
  document.title = `${status.quorum && !silent ? "" : "! "}${status.cluster_name}: ${workingLeader() ? `${workingLeader()} leads` : "no leader"}`;
  for (const note of document.querySelectorAll(".if-temporary")) note.hidden = !status.temporary;
  setAttr(document.documentElement, "data-formed", status.leader_id ? "true" : "false");
  showTiles(all);
  showTable(all);
  showLeader();
  showSummary();
}

function onLeader({ id, term }) {
  showLeader();
  announce(id ? `${id} leads, term ${term}` : `No leader, term ${term}`);
}

export function startCluster() {
  const head = byId("nodes").tHead.rows[0];
  for (const [name, , style] of COLUMNS) head.append(h("th", { scope: "col", role: "columnheader", class: style ?? "" }, name));
  on("status", showAll);
  on("leader", onLeader);
  on("streams", () => {
    showLive();
    showSummary();
  });
  on("primary", ({ from, to }) => {
    if (from) announce(`${to} now provides the data, instead of ${from}`);
    showLive();
  });
  on("silent", (isSilent) => {
    if (isSilent && !silent) {
      silentSince = new Date().toLocaleTimeString("en-GB");
      announce("No node responds");
    }
    silent = isSilent;
    setAttr(document.documentElement, "data-silent", isSilent ? "true" : null);
    showLive();
    showSummary();
  });
  setInterval(() => {
    spark();
    showUnreachable();
  }, 1000);
}
