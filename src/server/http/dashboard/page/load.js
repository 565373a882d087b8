// Sends test load from this page to all nodes, and draws the results live. The load ends
// when the page is closed. Its records are test records: the page deletes them at the end, and the
// cluster does so if the page was closed.

import { request, newId } from "./api.js";
import { TimeChart, saveCharts } from "./charts.js";
import { byId, errorNote, facts, h, note, setAttr, setText } from "./dom.js";
import { Outcome, onSubmit, resultHead } from "./outcome.js";
import { isSolo, nodes, state, workingLeader } from "./state.js";
import { reachable } from "./streams.js";
import { millis, number, plural, rate } from "./format.js";

const NODE_COLORS = ["--c1", "--c2", "--c3", "--c4", "--c5", "--c6", "--c7"];
const FAILED_PERCENT_MAX = 1;
const TICK_MS = 250;
const END_TIMEOUT_MS = 2000;
// A request is repeated for this long. That outlasts an election, and a node's wait for a commit.
const RETRY_MS_MAX = 15_000;
// Without a pause, a node that rejects at once would get thousands of requests per second.
const BACKOFF_MS = 100;
const SECRET = new Blob([new Uint8Array(1024).map((_, i) => (i * 73) % 251)]);

const form = byId("bench-form");
const outcome = new Outcome(byId("bench-outcome"), { worksOnAnyNode: true });
/** While a run lasts, the form only prepares the next one. */
let isRunning = false;

// ---- Requests ----

/** Sends one attempt of a request. It fails as soon as its node is known to be down. */
function post(path, { node, run }, init) {
  return request(path, { node, signal: run.signal, isLost: () => !reachable().includes(node), method: "POST", ...init });
}

const writeHeaders = ({ key, run }) => ({ "Idempotency-Key": key, "X-Test-Run": run.id });

function embed(attempt) {
  const body = new FormData();
  body.set("file", SECRET);
  return post("/api/v1/embed", attempt, { body, headers: { Accept: "image/png", ...writeHeaders(attempt) } });
}

function extract(attempt, image) {
  const body = new FormData();
  body.set("file", image);
  return post("/api/v1/extract", attempt, { body, headers: { Accept: "application/octet-stream" } });
}

async function roundtrip(attempt) {
  const response = await embed(attempt);
  await extract(attempt, await response.blob());
  return response;
}

/** Each takes an attempt, `{node, run, key}`, and returns a response: that of its write, if any. */
const WORKLOADS = {
  commit: (attempt) => post("/api/commit", attempt, { headers: writeHeaders(attempt) }),
  embed,
  extract: (attempt) => extract(attempt, attempt.run.image),
  roundtrip,
};

const backOff = () => new Promise((resolve) => setTimeout(resolve, BACKOFF_MS));

/**
 * Sends one request of the client `index`, and returns its response. As in `bench`, a
 * request that fails goes to the next node, with the same key. So it makes only one record.
 */
async function sendWithRetries(run, index) {
  const key = newId();
  const started = performance.now();
  for (let failures = 0; ; failures += 1) {
    const up = reachable();
    const node = up.length ? up[(index + failures) % up.length] : state.home;
    try {
      return await WORKLOADS[run.plan.mode]({ node, run, key });
    } catch (error) {
      const mayPassElsewhere = error.code === "unreachable" || [408, 429, 503].includes(error.status);
      if (!mayPassElsewhere || run.signal.aborted || performance.now() - started > RETRY_MS_MAX) throw error;
      if (failures === 0) run.retried += 1;
      if (failures + 1 >= up.length) await backOff();
    }
  }
}

/**
 * Sends requests until the time or the number of requests is used up. A client stays with one node
 * while that responds, so a silent node does not stop all clients.
 */
async function client(run, index) {
  const { plan, signal } = run;
  for (let turn = 0; !signal.aborted; turn += 1) {
    if (plan.requests ? turn >= plan.requests : performance.now() - run.started >= plan.seconds * 1000) return;
    const sent = performance.now();
    try {
      const response = await sendWithRetries(run, index);
      run.succeeded(response, performance.now() - sent);
    } catch (error) {
      if (signal.aborted || error.name === "AbortError") return;
      run.failed += 1;
      run.lastError = error;
      await backOff();
    }
  }
}

class Run {
  /** @param {AbortSignal} signal cancels the run. */
  constructor(plan, signal) {
    Object.assign(this, { id: newId(), plan, signal, started: performance.now(), last: performance.now(), leader: workingLeader() });
    Object.assign(this, { ok: 0, unrecorded: 0, lackedQuorum: false, failed: 0, retried: 0, lastError: null, times: [], recent: [], perNode: {}, gap: 0, elections: 0 });
  }

  succeeded({ node, headers }, elapsed_ms) {
    const now = performance.now();
    if (headers.get("x-durability") === "none") {
      this.unrecorded += 1;
      this.lackedQuorum ||= !state.status?.quorum || nodes().some(isSolo);
    } else {
      this.gap = Math.max(this.gap, now - this.last);
      this.last = now;
      this.ok += 1;
    }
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
    rate: new TimeChart({ title: "Requests per second", lines: [{ ...line("ok", "--series-ok"), fill: true }, line("failed", "--series-failed")] }, signal),
    latency: new TimeChart({ title: "Latency", unit: " ms", lines: [line("p50", "--series-p50"), line("p95", "--c7"), line("p99", "--c4")] }, signal),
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

const counts = (run) => `${number(run.ok)} ok${run.unrecorded ? `, ${number(run.unrecorded)} without a record` : ""}, ${number(run.failed)} failed, ${number(run.retried)} retried`;

/** Returns the verdict of `bench` with its default limit. See `ops/load/verdict.rs`. */
function verdict({ ok, unrecorded, failed, lackedQuorum }) {
  const unstored = unrecorded + failed;
  const requests = plural(ok + unstored, "request");
  if (lackedQuorum) return note("bad", `FAIL: ${number(unstored)} of ${requests} stored nothing, because a node had no quorum.`);
  if (!ok && !unstored) return note("bad", "FAIL: no request was completed.");
  if (!unstored) return note("good", `PASS: all ${requests} succeeded.`);
  const hasPassed = (100 * unstored) / (ok + unstored) < FAILED_PERCENT_MAX;
  const fate = unrecorded ? "failed, or stored nothing because of the limit for visitors" : "failed";
  return note(hasPassed ? "good" : "bad", `${hasPassed ? "PASS" : "FAIL"}: ${number(unstored)} of ${requests} ${fate}. The limit is ${FAILED_PERCENT_MAX} %.`);
}

function report(run) {
  const now = performance.now();
  const elapsed_s = (now - run.started) / 1000;
  const latency = (part) => millis(quantile(run.times, part));
  return facts([
    ["Requests", counts(run)],
    ["Throughput", `${rate(run.ok / elapsed_s)}/s for ${elapsed_s.toFixed(1)} s`],
    ["Latency", `p50 ${latency(0.5)}, p95 ${latency(0.95)}, p99 ${latency(0.99)}, at most ${latency(1)}`],
    ["Longest gap", `${millis(Math.max(run.gap, now - run.last))} in which no request succeeded`],
    ["Elections", nodes().length > 1 ? number(run.elections) : null],
    ["Load", `${run.plan.mode}, from ${plural(run.plan.clients, "client")}`],
  ]);
}

async function sendLoad({ signal, progress, show }) {
  const { mode, clients, amount, unit } = form.elements;
  const cancel = new AbortController();
  const run = new Run({ mode: mode.value, clients: Number(clients.value), [unit.value]: Number(amount.value) }, AbortSignal.any([signal, cancel.signal]));
  try {
    progress("Starting…");
    if (run.plan.mode === "extract") run.image = await (await embed({ node: reachable()[0], run, key: newId() })).blob();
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
    await Promise.all(Array.from({ length: run.plan.clients }, (_, index) => client(run, index)));
    clearInterval(timer);
    signal.throwIfAborted();
    // The rate of a short rest would be far too high or too low.
    if (!before.t_s || performance.now() - run.started - before.t_s * 1000 > TICK_MS / 2) tick(run, charts, before);
    const save = h("button", { type: "button", id: "charts-save", click: () => saveCharts(Object.values(charts), "stegcluster-load.png") }, "Save the charts");
    const failure = run.lastError && errorNote(`complete ${number(run.failed)} of the requests`, run.lastError);
    show(resultHead(cancel.signal.aborted ? "Cancelled" : "Done", save), cancel.signal.aborted ? null : verdict(run), failure, report(run), ...pictures);
  } finally {
    // Ignore errors: the run then expires.
    request(`/api/test-runs/${run.id}/end`, { node: state.primary, method: "POST", signal: AbortSignal.timeout(END_TIMEOUT_MS) }).catch(() => {});
  }
}

function setRunning(value) {
  isRunning = value;
  setAttr(byId("bench-start"), "aria-disabled", value);
}

export function startLoad() {
  onSubmit(form, () => {
    if (isRunning) return;
    setRunning(true);
    outcome.run("start the load", sendLoad).then(() => setRunning(false));
  });
  form.addEventListener("input", () => isRunning || outcome.clear());
  form.elements.unit.addEventListener("change", () => {
    form.elements.amount.value = form.elements.unit.value === "seconds" ? 15 : 200;
  });
}
