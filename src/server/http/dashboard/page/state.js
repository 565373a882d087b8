// The page's view of the cluster, collected from all event streams. Views subscribe to changes
// with `on`. This module uses neither the network nor the document.

const EVENTS_MAX = 600;
// A status from before a leader change may arrive up to this much later than the change itself.
const STALE_STATUS_MS = 1500;

// A node's own status is current for this long.
const OWN_STATUS_MS = 2500;
// A node that is told to stop or freeze sends no status later than this.
const LAST_WORDS_MS = 500;

const listeners = new Map();

/**
 * Calls `listener` for each event of a topic: `status`, `change`, `traffic`, `leader`, `streams`,
 * `primary` or `silent`.
 */
export function on(topic, listener) {
  if (!listeners.has(topic)) listeners.set(topic, []);
  listeners.get(topic).push(listener);
}

export function emit(topic, value) {
  for (const listener of listeners.get(topic) ?? []) listener(value);
}

export const state = {
  /** The last cluster status from the primary node. */
  status: null,
  /** The last status that each node sent itself, by node name, and when it arrived. */
  own: new Map(),
  leader: { id: null, term: 0, since_ms: null, received_at: -Infinity },
  /** The changes that the nodes have reported, in the order of their arrival. */
  events: [],
  /** This page's event streams (see `streams.js`), by node name. */
  streams: new Map(),
  /** The name of the node whose status is shown. */
  primary: null,
  /** The node that the page was loaded from. */
  home: null,
};

const seen = new Set();
/** The last fault that each node has announced, by node name, and when that arrived. */
const announcedFaults = new Map();

export function applyStatus(status, isPrimary) {
  state.own.set(status.node, { status, at: performance.now() });
  if (!isPrimary) return;
  state.status = status;
  const { leader } = state;
  const isStale = status.term < leader.term && performance.now() - leader.received_at < STALE_STATUS_MS;
  const isSame = status.leader_id === leader.id && status.term === leader.term;
  const since_ms = status.leader_since_ms ?? null;
  // Each node reports when it learnt of the leader. The earliest time is closest to the truth.
  if (isSame && since_ms) leader.since_ms = Math.min(leader.since_ms ?? Infinity, since_ms);
  else if (!isSame && !isStale) setLeader(status.leader_id, status.term, since_ms);
  emit("status", status);
}

/** Stores a change, unless it is known: nodes send the last changes again after a reconnect. */
export function applyChange(change) {
  const key = JSON.stringify(change);
  if (seen.has(key)) return;
  seen.add(key);
  if (seen.size > EVENTS_MAX * 4) for (const old of [...seen].slice(0, EVENTS_MAX)) seen.delete(old);
  const isOld = Date.now() - change.time_ms > 10_000;
  state.events.push(change);
  if (change.kind === "fault" && !isOld) announcedFaults.set(change.node, { action: change.action, at: performance.now() });
  if (state.events.length > EVENTS_MAX) state.events.splice(0, state.events.length - EVENTS_MAX);
  if (change.kind === "leader_changed" && !isOld) applyLeader(change);
  emit("change", change);
}

// Accept a new leader from any node, but "no leader" only from the primary: a partitioned node also
// reports no leader.
function applyLeader({ leader, term, reporter, time_ms }) {
  const isNew = term > state.leader.term || (term === state.leader.term && leader !== state.leader.id);
  if (!isNew || (leader === null && reporter !== state.primary)) return;
  state.leader.received_at = performance.now();
  setLeader(leader, term, time_ms);
}

function setLeader(id, term, since_ms) {
  Object.assign(state.leader, { id, term, since_ms });
  emit("leader", { id, term });
}

/** Returns what the node `name` says about itself, or undefined if this page cannot reach it. */
export function ownReport(name) {
  const own = state.own.get(name);
  const isFresh = own && performance.now() - own.at < OWN_STATUS_MS && state.streams.get(name)?.state === "open";
  return isFresh ? own.status.nodes.find((node) => node.id === name) : undefined;
}

/** Returns the injected fault after which a node has fallen silent. Such a node cannot report it. */
function silencingFault(name) {
  const fault = announcedFaults.get(name);
  const isSilencing = ["crash", "term", "freeze"].includes(fault?.action);
  return isSilencing && state.own.get(name)?.at < fault.at + LAST_WORDS_MS ? fault.action : null;
}

/**
 * Returns all nodes as the primary sees them. But uses a node's own report if this page can reach
 * the node, and the primary cannot, or shows it in another mode.
 */
export function nodes() {
  return (state.status?.nodes ?? []).map((node) => {
    const fault = node.healthy ? null : silencingFault(node.id);
    if (fault) return { ...node, faults: [fault], cut_links: {} };
    const own = ownReport(node.id);
    // The faults of a node that nobody reaches may have ended.
    const { faults = [], cut_links = {} } = own ?? (node.responds ? node : {});
    const differs = own && node.id !== state.status.node && (!node.healthy || own.mode !== node.mode);
    if (!differs) return { ...node, faults, cut_links };
    const { healthy, responds, voter, last_contact_ms, last_error } = node;
    return { ...own, healthy, responds, voter, last_contact_ms, last_error, faults, cut_links, isSelfReported: true };
  });
}

export const nodeAddress = (node) => `${node.ip.includes(":") ? `[${node.ip}]` : node.ip}:${node.http_port}`;

/** Returns the last status of the node that served this page. Only that node says who the members are. */
export const homeStatus = () => state.own.get(state.home)?.status;

export const nodeUrl = (node) => `${location.protocol}//${nodeAddress(node)}`;

const hostOf = (url) => new URL(url, location.href).hostname.replace(/^localhost$/, "127.0.0.1");

/** Returns true if `url` is on the machine that served this page. */
export const isOwnMachine = (url) => hostOf(url) === hostOf(location.href);

/** Returns true if this page was not loaded from a member's own port, as behind a proxy. */
export function isProxied() {
  const isSource = (url) => new URL(url).port === location.port && (isOwnMachine(url) || isOwnMachine("//localhost"));
  return !homeStatus()?.nodes.map(nodeUrl).some(isSource);
}
