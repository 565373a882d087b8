// Sends test load from this page to all nodes in turn, and draws the results live. The load ends
// when the page is closed. Its records are test records: the page deletes them at the end, and the
// cluster does so if the page was closed.

import { request, newId, showError } from "./api.js";
import { TimeChart, saveCharts } from "./charts.js";
import { announce, byId, setDetails, setText } from "./dom.js";
import { onShown } from "./router.js";
import { nodes, on, state } from "./state.js";
import { reachable } from "./streams.js";
import { millis, number, rate } from "./format.js";

const NODE_COLORS = ["--c1", "--c2", "--c3", "--c4", "--c5", "--c6", "--c7"];
const TICK_MS = 250;
const END_TIMEOUT_MS = 2000;
const SECRET = new Blob([new Uint8Array(1024).map((_, i) => (i * 73) % 251)]);

const form = byId("bench-form");
const message = byId("bench-message");
const charts = {};
let load = null;

// ---- Requests ----

const writeHeaders = () => ({ "Idempotency-Key": newId(), "X-Test-Run": load.id });

function embed(node, signal) {
  const body = new FormData();
  body.set("file", SECRET);
  return request("/api/v1/embed", { node, signal, method: "POST", body, headers: { Accept: "image/png", ...writeHeaders() } });
}

function extract(node, signal, image) {
  const body = new FormData();
  body.set("file", image);
  return request("/api/v1/extract", { node, signal, method: "POST", body, headers: { Accept: "application/octet-stream" } });
}

const WORKLOADS = {
  commit: (node, signal) => request("/api/commit", { node, signal, method: "POST", headers: writeHeaders() }),
  embed,
  extract: (node, signal) => extract(node, signal, load.image),
  roundtrip: async (node, signal) => extract(node, signal, await (await embed(node, signal)).blob()),
};

/**
 * Sends requests to all nodes in turn, until the time or the number of requests is used up.
 * Failed requests are not retried.
 */
async function client(run, first) {
  const { plan, signal } = run;
  for (let turn = 0; !signal.aborted; turn += 1) {
    if (plan.requests ? turn >= plan.requests : performance.now() - run.started >= plan.seconds * 1000) return;
    const up = reachable();
    const node = up.length ? up[(first + turn) % up.length] : state.home;
    const sent = performance.now();
    try {
      await WORKLOADS[plan.mode](node, signal);
      run.succeeded(node, performance.now() - sent);
    } catch (error) {
      if (signal.aborted || error.name === "AbortError") return;
      run.failed += 1;
      run.lastError = error;
      // Back off, or a node that rejects immediately would get thousands of requests per second.
      await new Promise((resolve) => setTimeout(resolve, 100));
    }
  }
}

class Run {
  constructor(plan) {
    const controller = new AbortController();
    Object.assign(this, { id: newId(), plan, signal: controller.signal, cancel: () => controller.abort(), started: performance.now() });
    Object.assign(this, { ok: 0, failed: 0, lastError: null, times: [], recent: [], perNode: {}, last: performance.now(), gap: 0, elections: 0 });
  }

  succeeded(node, elapsed_ms) {
    const now = performance.now();
    this.gap = Math.max(this.gap, now - this.last);
    this.last = now;
    this.ok += 1;
    this.times.push(elapsed_ms);
    this.recent.push(elapsed_ms);
    this.perNode[node] = (this.perNode[node] ?? 0) + 1;
  }
}

function quantile(times, part) {
  if (!times.length) return null;
  const sorted = Float64Array.from(times).sort();
  return sorted[Math.min(sorted.length - 1, Math.floor(part * sorted.length))];
}

// ---- Charts and report ----

const linesOf = (names) => names.map((label, i) => ({ label, color: NODE_COLORS[i % NODE_COLORS.length] }));

function tick(run, before) {
  const t_s = (performance.now() - run.started) / 1000;
  const s = Math.max(t_s - before.t_s, 0.001);
  const names = nodes().map((node) => node.id);
  const perSecond = (now, then) => (now - (then ?? 0)) / s;
  charts.nodes.setLines(linesOf(names));
  charts.rate.add(t_s, [perSecond(run.ok, before.ok), perSecond(run.failed, before.failed)]);
  charts.latency.add(t_s, [0.5, 0.95, 0.99].map((part) => quantile(run.recent, part)));
  charts.nodes.add(t_s, names.map((name) => perSecond(run.perNode[name] ?? 0, before.perNode[name])));
  for (const chart of Object.values(charts)) chart.show();
  setText(byId("bench-now"), `${number(run.ok)} ok, ${number(run.failed)} failed, ${rate(perSecond(run.ok, before.ok))}/s, p95 ${millis(quantile(run.recent, 0.95))}`);
  run.recent = [];
  return { t_s, ok: run.ok, failed: run.failed, perNode: { ...run.perNode } };
}

function showReport(run) {
  const now = performance.now();
  const elapsed_s = (now - run.started) / 1000;
  const latency = (part) => millis(quantile(run.times, part));
  byId("bench-report").hidden = false;
  setDetails(byId("bench-details"), [
    ["Requests", `${number(run.ok)} ok, ${number(run.failed)} failed`],
    ["Throughput", `${rate(run.ok / elapsed_s)}/s for ${elapsed_s.toFixed(1)} s`],
    ["Latency", `p50 ${latency(0.5)}, p95 ${latency(0.95)}, p99 ${latency(0.99)}, at most ${latency(1)}`],
    ["Longest gap", `${millis(Math.max(run.gap, now - run.last))} in which no request succeeded`],
    ["Leader changes", number(run.elections)],
  ]);
}

function showState(text) {
  byId("bench-start").disabled = load !== null;
  byId("bench-cancel").hidden = load === null;
  setText(byId("bench-state"), text);
}

async function start(submit) {
  submit.preventDefault();
  const { mode, clients, amount, unit } = form.elements;
  const plan = { mode: mode.value, [unit.value]: Number(amount.value) };
  message.hidden = true;
  byId("bench-report").hidden = true;
  for (const chart of Object.values(charts)) chart.clear();
  const run = new Run(plan);
  load = run;
  showState("running");
  try {
    if (plan.mode === "extract") run.image = await (await embed(undefined, run.signal)).blob();
    run.started = performance.now();
    run.last = run.started;
    let before = { t_s: 0, ok: 0, failed: 0, perNode: {} };
    const timer = setInterval(() => (before = tick(run, before)), TICK_MS);
    await Promise.all(Array.from({ length: Number(clients.value) }, (_, first) => client(run, first)));
    clearInterval(timer);
    // The rate of a short rest would be far too high or too low.
    if (!before.t_s || performance.now() - run.started - before.t_s * 1000 > TICK_MS / 2) tick(run, before);
    setText(byId("bench-now"), `${number(run.ok)} ok, ${number(run.failed)} failed`);
    showReport(run);
    if (run.lastError) showError(message, `complete ${number(run.failed)} of the requests`, run.lastError);
  } catch (error) {
    showError(message, "start the load", error);
  }
  // Ignore errors: the run then expires.
  await request(`/api/test-runs/${run.id}/end`, { node: state.primary, method: "POST", signal: AbortSignal.timeout(END_TIMEOUT_MS) }).catch(() => {});
  load = null;
  showState(run.signal.aborted ? "cancelled" : "done");
  announce(`The load is ${run.signal.aborted ? "cancelled" : "done"}`);
}

export function startLoad() {
  charts.rate = new TimeChart(byId("chart-rate"), { unit: "", lines: [{ label: "ok/s", color: "--c1", fill: true }, { label: "failed/s", color: "--bad" }] });
  charts.latency = new TimeChart(byId("chart-latency"), { unit: " ms", lines: [{ label: "p50", color: "--c2" }, { label: "p95", color: "--c3" }, { label: "p99", color: "--c4" }] });
  charts.nodes = new TimeChart(byId("chart-nodes"), { unit: "", lines: [{ label: "node", color: "--c1" }] });
  byId("charts-save").addEventListener("click", () => {
    const titled = Object.values(charts).map((chart) => [chart.container.previousElementSibling.textContent, chart]);
    saveCharts(titled, "stegcluster-load.png");
  });
  form.addEventListener("submit", start);
  byId("bench-cancel").addEventListener("click", () => load?.cancel());
  form.elements.unit.addEventListener("change", () => {
    form.elements.amount.value = form.elements.unit.value === "seconds" ? 15 : 200;
  });
  let leader = null;
  on("status", ({ nodes, leader_id }) => {
    if (!load) charts.nodes.setLines(linesOf(nodes.map((node) => node.id)));
    else if (leader_id && leader && leader_id !== leader) {
      load.elections += 1;
      const t_s = (performance.now() - load.started) / 1000;
      for (const chart of Object.values(charts)) chart.mark(t_s, leader_id);
    }
    leader = leader_id ?? leader;
  });
  onShown("load", () => {
    for (const chart of Object.values(charts)) chart.show();
  });
}
