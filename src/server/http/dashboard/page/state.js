// The page's view of the cluster, collected from all event streams. Views subscribe to changes
// with `on`. This module uses neither the network nor the document.

// A status from before a leader change may arrive up to this much later than the change itself.
const STALE_STATUS_MS = 1500;

// A node that is told to freeze sends no status later than this.
const LAST_WORDS_MS = 500;

const FAULT_STATES = { freeze: "frozen", isolate: "isolated", pause: "paused", deafen: "deaf" };

const listeners = new Map();

/** Calls `listener` for each event of a topic: `status`, `traffic`, `leader` or `streams`. */
export function on(topic, listener) {
  if (!listeners.has(topic)) listeners.set(topic, []);
  listeners.get(topic).push(listener);
}

export function emit(topic, value) {
  for (const listener of listeners.get(topic) ?? []) {
    // A view that fails on one node's data must not end the stream of another node.
    try {
      listener(value);
    } catch (error) {
      reportError(error);
    }
  }
}

export const state = {
  /** The last cluster status from the primary node. */
  status: null,
  /** When that status arrived, by the wall clock. */
  statusTime_ms: 0,
  /** The last status that each node sent itself, by node name, and when it arrived. */
  own: new Map(),
  leader: { id: null, term: 0, received_at: -Infinity },
  /** This page's event streams (see `streams.js`), by node name. */
  streams: new Map(),
  /** The name of the node whose status is shown. */
  primary: null,
  /** The id of the first cluster that this page has met. Only a reload leaves that cluster. */
  cluster: null,
  /** True while the address of this page leads to a node of another cluster. */
  isOtherCluster: false,
  /** The node that the page was loaded from. */
  home: null,
  /** `{own_node}` if the home node serves this browser no private routes, and otherwise null. */
  visitor: null,
  /** How to get the home node's token, if this page lacks only that for the private routes. */
  tokenAdvice: null,
  /** `{is_local, has_reader}` from the home node (`dashboard/mod.rs`), or null until it is known. */
  situation: null,
  /** True while the home node refuses its events for want of a valid token. */
  lacksToken: false,
};

/** Returns the header with which a node of another cluster refuses a request. */
export const clusterHeader = () => (state.cluster ? { "X-Cluster-Id": state.cluster } : {});

/** When each node last announced that it freezes, by node name. */
const frozenAt = new Map();

export function applyStatus(status, isPrimary) {
  state.own.set(status.node, { status, at: performance.now() });
  if (!isPrimary) {
    // The page also shows what each node says about itself.
    if (state.status) emit("status");
    return;
  }
  state.status = status;
  state.statusTime_ms = Date.now();
  const isStale = status.term < state.leader.term && performance.now() - state.leader.received_at < STALE_STATUS_MS;
  if (!isStale) Object.assign(state.leader, { id: status.leader_id, term: status.term });
  emit("status");
}

export function applyChange({ kind, action, node, leader, term, reporter }) {
  if (kind === "fault" && action === "freeze") frozenAt.set(node, performance.now());
  if (kind !== "leader_changed" || !state.status) return;
  // Accept a new leader from any node, but "no leader" only from the primary: a partitioned node
  // also reports no leader.
  const isNew = term > state.leader.term || (term === state.leader.term && leader !== state.leader.id);
  if (!isNew || (leader === null && reporter !== state.primary)) return;
  state.leader = { id: leader, term, received_at: performance.now() };
  emit("leader");
}

/** Returns the name of the leader, or null if there is none that can commit. */
export const workingLeader = () => (state.status?.quorum || state.leader.term > state.status?.term ? state.leader.id : null);

/** Returns what the node `name` says about itself, or undefined if this page cannot reach it. */
export function ownReport(name) {
  const stream = state.streams.get(name);
  if (stream?.state !== "open" || stream.isQuiet) return undefined;
  return state.own.get(name)?.status.nodes.find((node) => node.id === name);
}

/**
 * Returns true if a node has fallen silent after it announced a freeze. A frozen node cannot report
 * that.
 */
const isFrozen = (name) => state.own.get(name)?.at < frozenAt.get(name) + LAST_WORDS_MS;

/**
 * Returns all nodes as the primary sees them. But uses a node's own report if this page can reach
 * the node, and the primary cannot, or shows it in another mode.
 */
export function nodes() {
  return (state.status?.nodes ?? []).map((node) => {
    if (!node.healthy && node.link_failure !== "refused" && isFrozen(node.id)) return { ...node, faults: ["freeze"], cut_links: {} };
    const own = ownReport(node.id);
    // The faults of a node that nobody reaches may have ended.
    const { faults = [], cut_links = {} } = own ?? (node.responds ? node : {});
    const differs = own && node.id !== state.status.node && (!node.healthy || own.mode !== node.mode);
    if (!differs) return { ...node, faults, cut_links };
    const { healthy, responds, voter, last_error } = node;
    return { ...own, healthy, responds, voter, last_error, faults, cut_links, isSelfReported: true };
  });
}

/** Returns what the node that sent `status` says about itself. */
export const senderOf = (status) => status.nodes.find(({ id }) => id === status.node);

/** Returns true if the node that sent `status` is in solo mode. */
export const isFromSoloNode = (status) => senderOf(status)?.mode === "solo";

/** Returns true if one of `nodes()` is in solo mode, because it reaches no majority. */
export const isSolo = (node) => node.mode === "solo" && roleOf(node) !== null;

/**
 * Returns the role of one of `nodes()`, such as "Leader", or null if the node is down. Each solo
 * node calls itself the leader. As in `ops/health.rs`, that counts only while no other node does.
 */
export function roleOf(node) {
  const role = claimedRole(node);
  if (role !== "Leader" || node.mode !== "solo") return role;
  return nodes().some((other) => other.id !== node.id && claimedRole(other) === "Leader") ? "Unknown" : role;
}

function claimedRole(node) {
  if (!node.responds && !node.isSelfReported) return null;
  // The news of an election is faster than the status. But an isolated leader keeps its role.
  const isOutdated = state.leader.term > node.term && node.voter && node.mode === "normal" && !node.isSelfReported;
  if (!isOutdated) return node.role;
  return state.leader.id === node.id ? "Leader" : "Follower";
}

/**
 * Returns "healthy", or what is wrong with one of `nodes()`: a word such as "down", or else its
 * `condition`.
 */
export function healthOf(node) {
  const cutPeers = Object.keys(node.cut_links);
  if (cutPeers.length && cutPeers.length < state.status.nodes.length - 1) return `cut off from ${cutPeers.join(", ")}`;
  const fault = node.faults.find((action) => action in FAULT_STATES);
  if (fault) return FAULT_STATES[fault];
  if (!node.responds) return node.isSelfReported ? `out of reach of ${state.status.node}` : "down";
  // The verdict says that the quorum is lost, and no single node is to blame for that.
  if (node.condition === "no quorum") return "healthy";
  if (node.condition && node.condition !== "healthy") return node.condition;
  if (node.mode === "joining") return "joining";
  return node.healthy ? "healthy" : "catching up";
}

export const nodeAddress = (node) => `${node.ip.includes(":") ? `[${node.ip}]` : node.ip}:${node.http_port}`;

/**
 * Returns the last status of the node that served this page. Only that node says who the members
 * are.
 */
export const homeStatus = () => state.own.get(state.home)?.status;

export const nodeUrl = (node) => `${location.protocol}//${nodeAddress(node)}`;

const hostOf = (url) => new URL(url, location.href).hostname.replace(/^localhost$/, "127.0.0.1");

/** Returns true if `url` is on the machine that served this page. */
export const isOwnMachine = (url) => hostOf(url) === hostOf(location.href);

/**
 * Returns true if this page was loaded from its node's port, under whatever name. No proxy hides
 * the members then.
 */
export const isAtNodePort = () => homeStatus().nodes.some((node) => node.id === state.home && new URL(nodeUrl(node)).port === location.port);

/**
 * Returns true if nobody on the network can read what this page sends. A browser counts HTTPS and
 * loopback addresses as secure, but does not know its machine's other addresses. A forwarded port
 * looks local to the node, so the address must be the node's own.
 */
export function isConnectionPrivate() {
  const isAtNodeAddress = (node) => node.id === state.home && node.ip === location.hostname.replace(/^\[|\]$/g, "");
  return isSecureContext || (state.situation?.is_local === true && homeStatus()?.nodes.some(isAtNodeAddress) === true && isAtNodePort());
}

/** Returns true if this page was not loaded from a member's own port, as behind a proxy. */
export function isProxied() {
  const isSource = (url) => new URL(url).port === location.port && (isOwnMachine(url) || isOwnMachine("//localhost"));
  return !homeStatus()?.nodes.map(nodeUrl).some(isSource);
}
