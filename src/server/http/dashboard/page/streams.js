// Keeps an event stream to every node that this browser can reach. The tables show the view of one
// of them, the primary. If its stream breaks or it is isolated, another node becomes the primary.
//
// Any device may have taken a member's address. So only the node that served this page names the
// members, and a stream from another machine gets no token, and only changes what the page shows.
//
// This module uses `fetch` instead of `EventSource`, because `fetch` can send an access token in a
// header, and lets us notice a silent stream.
//
// A browser opens only six connections to a host, for all of its tabs. So a hidden tab closes its
// streams.

import { waitForToken, onTokenChange, tokenFor } from "./access.js";
import { clusterHeader, emit, homeStatus, isAtNodePort, isFromSoloNode, isOwnMachine, isProxied, nodeUrl, nodes, senderOf, state, applyChange, applyStatus } from "./state.js";

// A node sends something at least twice a second, but a frozen one keeps its connections open. So
// the page counts the ticks without data. It counts no time, because a busy page reads its streams late.
const TICK_MS = 250;
// A quiet primary gives way, so the page stays live while that node is frozen.
const QUIET_TICKS = 5;
// The page says that the node does not respond.
const SILENT_TICKS = 7;
// The page connects again. Until then, a full network may still deliver the data.
const RECONNECT_TICKS = 16;
const BACKOFF_MS = [200, 400, 800, 1500, 2000];
// A node that never responded to this browser may be behind a firewall, so try it less often.
const RETRY_UNREACHED_MS = 10_000;
// If a node's stream has been broken for this long while another node responds, requests to it
// fail.
const GONE_MS = 10_000;
// A hidden tab keeps its streams for this long after a write, because a batch or a load needs them.
const AFTER_WRITE_MS = 2000;
// The base URL of the node that served this page. It is relative, because a proxy may add a path.
const HOME = ".";

/** How much a node knows about the others. The primary is one of the nodes that know most. */
const Insight = {
  /** The node is isolated or quiet, or its Raft runtime is stuck. */
  NONE: 0,
  /**
   * The node is in solo mode. Or it has no quorum, because of a fault that was injected elsewhere, or
   * because it has missed an election.
   */
  MINORITY: 1,
  FULL: 2,
};

let isSuspended = false;
const writes = { pending: 0, endedAt: -Infinity };

class Stream {
  /** @param {string} base the node's base URL. */
  constructor(base) {
    this.base = base;
    this.node = null;
    this.state = "connecting";
    this.quietTicks = 0;
    /** The last status of the present connection, or null. */
    this.status = null;
    this.opened = false;
    this.insight = Insight.NONE;
    this.brokenAt = 0;
    this.attempt = 0;
    this.stopped = false;
    /** The `visitor` event of the present connection, or null. It precedes the first status. */
    this.visitor = null;
    /** Likewise, the advice of the `needs_token` event. */
    this.tokenAdvice = null;
    /** True if the present connection is ended only to send a new token. */
    this.isRenewing = false;
    /** Ends the current attempt. Null between two attempts. */
    this.abort = null;
    this.run();
  }

  get home() {
    return this.base === HOME;
  }

  get isQuiet() {
    return this.quietTicks >= QUIET_TICKS;
  }

  stop() {
    this.stopped = true;
    this.abort?.abort();
  }

  /** Connects again at once, so that the node sees the page's new token. */
  renew() {
    this.isRenewing = true;
    this.abort?.abort();
    this.wake?.();
  }

  async run() {
    while (!this.stopped) {
      if (isSuspended) {
        await new Promise((resume) => (this.wake = resume));
        continue;
      }
      const status = await this.follow().catch(() => 0);
      this.abort.abort();
      this.abort = null;
      if (isSuspended || this.isRenewing) continue;
      if (this.home) Object.assign(state, { lacksToken: status === 401, isOtherCluster: status === 421 });
      this.setBroken();
      if (this.stopped) return;
      if (this.home && state.lacksToken) await waitForToken();
      const isLast = this.attempt >= BACKOFF_MS.length;
      const wait = isLast && !this.opened && !this.home ? RETRY_UNREACHED_MS : BACKOFF_MS[Math.min(this.attempt, BACKOFF_MS.length - 1)];
      this.attempt += 1;
      await new Promise((done) => {
        this.wake = done;
        setTimeout(done, wait);
      });
    }
  }

  /** Reads events until the stream ends. Returns the HTTP status. */
  async follow() {
    this.abort = new AbortController();
    this.quietTicks = 0;
    this.status = null;
    this.visitor = null;
    this.tokenAdvice = null;
    this.isRenewing = false;
    const token = tokenFor(this.base);
    const response = await fetch(`${this.base}/cluster/events?traffic=1`, {
      headers: { ...(this.home ? clusterHeader() : {}), ...(token ? { Authorization: `Bearer ${token}` } : {}) },
      signal: this.abort.signal,
      cache: "no-store",
      redirect: "error",
    });
    if (!response.ok) return response.status;
    const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
    const parser = new Parser((event, data) => this.onEvent(event, data));
    for (;;) {
      const { value, done } = await reader.read();
      if (done) return response.status;
      const wasQuiet = this.isQuiet;
      this.quietTicks = 0;
      parser.feed(value);
      // The next status may be seconds away.
      if (wasQuiet && this.status) this.setOpen();
    }
  }

  onEvent(event, data) {
    if (event === "status") {
      const status = JSON.parse(data);
      if (this.home) state.cluster ??= status.cluster_uuid;
      if (status.cluster_uuid && state.cluster && status.cluster_uuid !== state.cluster) throw new Error(`${status.node} belongs to another cluster`);
      if (this.home) this.setHome(status.node);
      else if (status.node === this.node) status.nodes = homeStatus().nodes.map((member) => reportOn(member, status));
      else throw new Error(`another node has the address of ${this.node}`);
      this.status = status;
      applyStatus(status, state.primary === this.node);
      this.setOpen();
      if (this.home) reconcile(status);
    } else if (event === "change") {
      const change = JSON.parse(data);
      if (this.home || change.reporter === this.node) applyChange(change);
    } else if (event === "traffic") {
      emit("traffic", { ...JSON.parse(data), node: this.node });
    } else if (event === "visitor") {
      this.visitor = JSON.parse(data);
    } else if (event === "needs_token") {
      this.tokenAdvice = JSON.parse(data).advice;
    }
  }

  setHome(node) {
    state.visitor = this.visitor;
    state.tokenAdvice = this.tokenAdvice;
    state.lacksToken = false;
    state.isOtherCluster = false;
    if (this.node === node) return;
    // Behind a load balancer, the same URL may now lead to another node.
    if (state.streams.get(this.node) === this) state.streams.delete(this.node);
    this.node = node;
    state.home = node;
    // Two addresses may lead to the same node. Keep only one stream to it.
    for (const other of [...all]) {
      if (other !== this && other.node === node) drop(other);
    }
    state.streams.set(node, this);
  }

  setOpen() {
    const insight = insightOf(this.status);
    const hasChanged = this.state !== "open" || this.insight !== insight;
    Object.assign(this, { insight, state: "open", opened: true, attempt: 0 });
    if (!hasChanged) return;
    choosePrimary();
    emit("streams");
  }

  /** Counts a tick without data. */
  tick() {
    this.quietTicks += 1;
    if (this.quietTicks === QUIET_TICKS && this.state === "open") {
      this.insight = Insight.NONE;
      choosePrimary();
      emit("streams");
    }
    if (this.quietTicks === SILENT_TICKS && this.status) this.setBroken();
    if (this.quietTicks === RECONNECT_TICKS) this.abort.abort();
  }

  setBroken() {
    if (this.stopped) return;
    const wasOpen = this.state === "open";
    if (this.state !== "broken") this.brokenAt = performance.now();
    this.state = "broken";
    if (wasOpen) choosePrimary();
    emit("streams");
  }
}

/** Parses `text/event-stream` (WHATWG HTML, section 9.2). */
class Parser {
  constructor(dispatch) {
    this.dispatch = dispatch;
    this.rest = "";
    this.event = "";
    this.data = [];
  }

  feed(text) {
    const lines = (this.rest + text).split("\n");
    this.rest = lines.pop();
    for (const line of lines) this.line(line.endsWith("\r") ? line.slice(0, -1) : line);
  }

  line(line) {
    if (line === "") {
      if (this.data.length) this.dispatch(this.event, this.data.join("\n"));
      this.event = "";
      this.data = [];
      return;
    }
    const colon = line.indexOf(":");
    const name = colon < 0 ? line : line.slice(0, colon);
    const value = colon < 0 ? "" : line.slice(colon + 1).replace(/^ /, "");
    if (name === "event") this.event = value;
    else if (name === "data") this.data.push(value);
  }
}

const all = new Set();
const openStreams = () => [...all].filter((stream) => stream.state === "open");

function drop(stream) {
  stream.stop();
  all.delete(stream);
  if (state.streams.get(stream.node) === stream) state.streams.delete(stream.node);
}

/** Opens a stream to each node that the home node lists, and closes all others. */
function reconcile(status) {
  // The other nodes would reject this page, even if the browser could reach them.
  if (all.size === 1 && isProxied()) return;
  const usable = status.nodes.filter((node) => status.access !== "tokens" || isOwnMachine(nodeUrl(node)));
  const wanted = new Map(usable.map((node) => [node.id, nodeUrl(node)]));
  for (const stream of [...all]) {
    if (stream.home || !stream.node) continue;
    if (wanted.get(stream.node) !== stream.base) drop(stream);
  }
  for (const [node, base] of wanted) {
    if (state.streams.has(node)) continue;
    const stream = new Stream(base);
    stream.node = node;
    all.add(stream);
    state.streams.set(node, stream);
  }
}

/** Returns what `status` says about `member`, except for its address. */
function reportOn(member, status) {
  const { id, ip, http_port } = member;
  const report = status.nodes.find((node) => node.id === id) ?? member;
  // A malformed report must break only its own stream.
  const faults = Array.from(report.faults ?? [], String);
  const log_tail = Array.from(report.log_tail ?? [], ({ index, term }) => ({ index: Number(index), term: Number(term) }));
  return { ...report, ip, http_port, role: String(report.role), faults, log_tail, cut_links: { ...report.cut_links } };
}

/** Returns the `Insight` of the node that sent `status`. */
function insightOf(status) {
  const cutLinks = (report) => senderOf(report)?.cut_links ?? {};
  const cut = Object.keys(cutLinks(status)).length;
  const isIsolated = cut > 0 && cut === status.nodes.length - 1;
  if (isIsolated || senderOf(status)?.condition === "stuck runtime") return Insight.NONE;
  const hasCutLink = cut > 0 || [...state.own.values()].some((peer) => status.node in cutLinks(peer.status));
  const isOutdated = [...state.own.values()].some((peer) => peer.status.quorum && peer.status.term > status.term);
  const isMinority = isFromSoloNode(status) || (!status.quorum && (hasCutLink || isOutdated));
  return isMinority ? Insight.MINORITY : Insight.FULL;
}

function choosePrimary() {
  const connected = openStreams();
  const insightMax = Math.max(...connected.map((stream) => stream.insight));
  const open = connected.filter((stream) => stream.insight === insightMax);
  const current = open.find((stream) => stream.node === state.primary);
  const best = open.find((stream) => stream.home) ?? current ?? open[0];
  if (!best || best.node === state.primary) return;
  state.primary = best.node;
  const own = state.own.get(best.node);
  if (own) applyStatus(own.status, true);
}

/** Returns the base URL of `node`. */
export function baseUrl(node) {
  return state.streams.get(node)?.base ?? HOME;
}

/**
 * Returns a node on the machine that served this page: `preferred` if it responds, or else one that
 * does.
 */
export function ownNode(preferred = state.primary) {
  const live = openStreams().filter((stream) => isOwnMachine(stream.base) && !stream.isQuiet);
  return (live.find((stream) => stream.node === preferred) ?? live[0])?.node ?? state.home;
}

/** Returns a node on the machine that served this page that responds, and is none of `failed`. */
export const otherOwnNode = (failed) => openStreams().find(({ base, isQuiet, node }) => isOwnMachine(base) && !isQuiet && !failed.includes(node))?.node;

/** Returns the last status of `ownNode()`, or undefined before the first one. */
export const ownStatus = () => state.own.get(ownNode())?.status;

/**
 * Returns true while the own node has no quorum. Consistent reads are then impossible, so views
 * must accept stale data.
 */
export const mustReadStale = () => ownStatus()?.quorum === false;

/**
 * Returns true if no node on the machine that served this page responds any more. Nothing private
 * can be sent then.
 */
export const isOwnNodeGone = () => state.home !== null && !openStreams().some((stream) => isOwnMachine(stream.base));

/** Returns true if no node responds any more. */
export const isSilent = () => state.home !== null && openStreams().length === 0;

/**
 * Returns the nodes on whose page the user can continue, first the one on the browser's machine.
 */
export function alternatives() {
  if (!isAtNodePort() || state.lacksToken) return [];
  // If the page has no stream to a node, as with tokens, the last status must do.
  const works = ({ id, healthy }) => (state.streams.has(id) ? reachable().includes(id) : healthy);
  const others = nodes().filter((node) => node.id !== state.home && works(node));
  const isLocal = (node) => node.id === state.visitor?.own_node;
  return [...others.filter(isLocal), ...others.filter((node) => !isLocal(node))];
}

/**
 * Returns the names of the nodes that this page reaches. The primary must reach those on other
 * machines too.
 */
export function reachable() {
  const responds = (name) => state.status?.nodes.some((node) => node.id === name && node.responds);
  return openStreams().filter(({ base, node }) => isOwnMachine(base) || responds(node)).map((stream) => stream.node);
}

/**
 * Returns true if requests to `node` should stop waiting: it is lost, and another node responds.
 */
export function isGone(node) {
  const stream = state.streams.get(node);
  return stream?.state === "broken" && performance.now() - stream.brokenAt > GONE_MS && reachable().length > 0;
}

/** Runs `write`, and keeps the streams open meanwhile, even in a hidden tab. */
export async function withStreams(write) {
  writes.pending += 1;
  try {
    return await write();
  } finally {
    writes.pending -= 1;
    writes.endedAt = performance.now();
  }
}

function suspendOrResume() {
  const isWriting = writes.pending > 0 || performance.now() - writes.endedAt < AFTER_WRITE_MS;
  const shouldSuspend = document.hidden && !isWriting;
  if (shouldSuspend === isSuspended) return;
  isSuspended = shouldSuspend;
  for (const stream of all) {
    if (isSuspended) stream.abort?.abort();
    else stream.wake?.();
  }
}

export function startStreams() {
  suspendOrResume();
  all.add(new Stream(HOME));
  document.addEventListener("visibilitychange", suspendOrResume);
  setInterval(() => {
    suspendOrResume();
    for (const stream of all) if (stream.abort) stream.tick();
  }, TICK_MS);
  onTokenChange(() => {
    for (const stream of all) {
      if (stream.home) stream.renew();
      else stream.wake?.();
    }
  });
}
