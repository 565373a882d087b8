// Sends test load from this page to all nodes, and draws the results live. The load ends
// when the page is closed. Its records are test records: the page deletes them at the end, and the
// cluster does so if the page was closed.

import { request, newId } from "./api.js";
import { TimeChart, saveCharts } from "./charts.js";
import { byId, errorNote, facts, h, setText } from "./dom.js";
import { Outcome, onSubmit, resultHead } from "./outcome.js";
import { nodes, state, workingLeader } from "./state.js";
import { reachable } from "./streams.js";
import { millis, number, rate } from "./format.js";

const NODE_COLORS = ["--c1", "--c2", "--c3", "--c4", "--c5", "--c6", "--c7"];
const TICK_MS = 250;
const END_TIMEOUT_MS = 2000;
const SECRET = new Blob([new Uint8Array(1024).map((_, i) => (i * 73) % 251)]);

const form = byId("bench-form");
const outcome = new Outcome(byId("bench-outcome"), { form, worksOnAnyNode: true });

// ---- Requests ----

/**
 * Sends a request of `run`. It fails as soon as its node is known to be down, as that of a real
 * client would.
 */
function post(path, node, run, init) {
  return request(path, { node, signal: run.signal, isLost: () => !reachable().includes(node), method: "POST", ...init });
}

const writeHeaders = (run) => ({ "Idempotency-Key": newId(), "X-Test-Run": run.id });

function embed(node, run) {
  const body = new FormData();
  body.set("file", SECRET);
  return post("/api/v1/embed", node, run, { body, headers: { Accept: "image/png", ...writeHeaders(run) } });
}

function extract(node, run, image) {
  const body = new FormData();
  body.set("file", image);
  return post("/api/v1/extract", node, run, { body, headers: { Accept: "application/octet-stream" } });
}

const WORKLOADS = {
  commit: (node, run) => post("/api/commit", node, run, { headers: writeHeaders(run) }),
  embed,
  extract: (node, run) => extract(node, run, run.image),
  roundtrip: async (node, run) => extract(node, run, await (await embed(node, run)).blob()),
};

/**
 * Sends requests until the time or the number of requests is used up. A client stays with one node
 * while that responds, so a silent node does not stop all clients. Failed requests are not retried.
 */
async function client(run, index) {
  const { plan, signal } = run;
  for (let turn = 0; !signal.aborted; turn += 1) {
    if (plan.requests ? turn >= plan.requests : performance.now() - run.started >= plan.seconds * 1000) return;
    const up = reachable();
    const node = up.length ? up[index % up.length] : state.home;
    const sent = performance.now();
    try {
      await WORKLOADS[plan.mode](node, run);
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
  /** @param {AbortSignal} signal cancels the run. */
  constructor(plan, signal) {
    Object.assign(this, { id: newId(), plan, signal, started: performance.now(), last: performance.now(), leader: workingLeader() });
    Object.assign(this, { ok: 0, failed: 0, lastError: null, times: [], recent: [], perNode: {}, gap: 0, elections: 0 });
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

function makeCharts(signal) {
  const line = (label, color) => ({ label, color });
  const nodeLines = nodes().map((node, i) => line(node.id, NODE_COLORS[i % NODE_COLORS.length]));
  return {
    rate: new TimeChart({ title: "Requests per second", lines: [{ ...line("ok/s", "--c1"), fill: true }, line("failed/s", "--bad")] }, signal),
    latency: new TimeChart({ title: "Latency", unit: " ms", lines: [line("p50", "--c2"), line("p95", "--c3"), line("p99", "--c4")] }, signal),
    nodes: new TimeChart({ title: "Responses per second, by node", lines: nodeLines }, signal),
  };
}

/**
 * Adds what has happened since the counts `before` to the charts, and returns the present counts.
 */
function tick(run, charts, before) {
  const t_s = (performance.now() - run.started) / 1000;
  const s = Math.max(t_s - before.t_s, 0.001);
  const perSecond = (now = 0, then = 0) => (now - then) / s;
  const leader = workingLeader() ?? run.leader;
  if (run.leader && leader !== run.leader) {
    run.elections += 1;
    for (const chart of Object.values(charts)) chart.mark(t_s, `${leader} leads`);
  }
  run.leader = leader;
  charts.rate.add(t_s, [perSecond(run.ok, before.ok), perSecond(run.failed, before.failed)]);
  charts.latency.add(t_s, [0.5, 0.95, 0.99].map((part) => quantile(run.recent, part)));
  charts.nodes.add(t_s, charts.nodes.lines.map(({ label }) => perSecond(run.perNode[label], before.perNode[label])));
  run.recent = [];
  return { t_s, ok: run.ok, failed: run.failed, perNode: { ...run.perNode } };
}

const counts = (run) => `${number(run.ok)} ok, ${number(run.failed)} failed`;

function report(run) {
  const now = performance.now();
  const elapsed_s = (now - run.started) / 1000;
  const latency = (part) => millis(quantile(run.times, part));
  return facts([
    ["Requests", counts(run)],
    ["Throughput", `${rate(run.ok / elapsed_s)}/s for ${elapsed_s.toFixed(1)} s`],
    ["Latency", `p50 ${latency(0.5)}, p95 ${latency(0.95)}, p99 ${latency(0.99)}, at most ${latency(1)}`],
    ["Longest gap", `${millis(Math.max(run.gap, now - run.last))} in which no request succeeded`],
    ["Leader changes", nodes().length > 1 ? number(run.elections) : null],
  ]);
}

async function sendLoad({ signal, progress, show }) {
  const { mode, clients, amount, unit } = form.elements;
  const cancel = new AbortController();
  const run = new Run({ mode: mode.value, [unit.value]: Number(amount.value) }, AbortSignal.any([signal, cancel.signal]));
  try {
    progress("Starting…");
    if (run.plan.mode === "extract") run.image = await (await embed(reachable()[0], run)).blob();
    const charts = makeCharts(signal);
    const pictures = Object.values(charts).map((chart) => chart.element);
    const live = h("p", { id: "bench-now", class: "quiet n" }, counts(run));
    show(resultHead("Running", h("button", { type: "button", id: "bench-cancel", click: () => cancel.abort() }, "Cancel")), live, ...pictures);
    run.started = performance.now();
    run.last = run.started;
    let before = { t_s: 0, ok: 0, failed: 0, perNode: {} };
    const timer = setInterval(() => {
      before = tick(run, charts, before);
      setText(live, counts(run));
    }, TICK_MS);
    await Promise.all(Array.from({ length: Number(clients.value) }, (_, index) => client(run, index)));
    clearInterval(timer);
    signal.throwIfAborted();
    // The rate of a short rest would be far too high or too low.
    if (!before.t_s || performance.now() - run.started - before.t_s * 1000 > TICK_MS / 2) tick(run, charts, before);
    const save = h("button", { type: "button", id: "charts-save", click: () => saveCharts(Object.values(charts), "stegcluster-load.png") }, "Save the charts");
    const failure = run.lastError && errorNote(`complete ${number(run.failed)} of the requests`, run.lastError);
    show(resultHead(cancel.signal.aborted ? "Cancelled" : "Done", save), failure, report(run), ...pictures);
  } finally {
    // Ignore errors: the run then expires.
    request(`/api/test-runs/${run.id}/end`, { node: state.primary, method: "POST", signal: AbortSignal.timeout(END_TIMEOUT_MS) }).catch(() => {});
  }
}

export function startLoad() {
  onSubmit(form, () => outcome.run("start the load", sendLoad));
  form.elements.unit.addEventListener("change", () => {
    form.elements.amount.value = form.elements.unit.value === "seconds" ? 15 : 200;
  });
}
