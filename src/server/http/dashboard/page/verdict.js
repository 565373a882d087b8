// The verdict above every view: who leads, which nodes are not healthy, and where to continue if
// the node of this page is gone. Start at `show`.

import { byId, h, prose, setText } from "./dom.js";
import { list, plural, sentence } from "./format.js";
import { currentView } from "./router.js";
import { healthOf, nodeUrl, nodes, on, roleOf, state, workingLeader } from "./state.js";
import { alternatives, isOwnNodeGone, isSilent, ownStatus } from "./streams.js";

/** The content of the verdict, as JSON. Drawing it again would take the focus from its links. */
let shown = "";

const isSolo = (node) => node.mode === "solo" && roleOf(node) !== null;

const isUnencrypted = (url) => url.startsWith("http:") && !/^(127\.|localhost$|\[::1\]$)/.test(new URL(url).hostname);

function headline(all) {
  const soloLeader = all.find((node) => isSolo(node) && node.role === "Leader");
  if (workingLeader()) return `${workingLeader()} leads.`;
  return soloLeader ? `${soloLeader.id} leads, in solo mode.` : "No leader.";
}

/** Returns sentences such as "n2 and n3 are down.", one for each kind of problem. */
function problems(unhealthy) {
  const names = new Map();
  for (const node of unhealthy) {
    const health = healthOf(node);
    const words = health === node.condition ? `unhealthy (${health})` : health;
    names.set(words, [...(names.get(words) ?? []), node.id]);
  }
  return [...names].map(([words, ids]) => `${list(ids)} ${ids.length > 1 ? "are" : "is"} ${words}.`);
}

/** Returns what the cluster can still do. */
function consequence(status) {
  if (status.nodes.some((node) => node.id === status.node && node.mode === "solo")) return "Embed and Extract work, but make no records.";
  if (!status.cluster_uuid) return "The cluster has not formed yet.";
  if (!status.quorum) return "Writes wait until a majority of the voters reach each other.";
  return status.can_lose > 0 ? `The cluster survives the loss of ${plural(status.can_lose, "node")}.` : "The next loss costs the quorum.";
}

/** Returns `{tone, title, sentences}`. */
function verdict() {
  const { status } = state;
  if (state.lacksToken) return { tone: "warn", title: "This cluster requires an access token.", sentences: [] };
  if (!status) return { tone: "", title: "Connecting…", sentences: [] };
  const gone = `${state.home}, which served this page, does not respond.`;
  if (isSilent()) {
    const lastAt = new Date(state.statusTime_ms).toLocaleTimeString("en-GB");
    return { tone: "bad", title: state.streams.size > 1 ? "No node responds." : gone, sentences: [`This page shows the state at ${lastAt}.`] };
  }
  const all = nodes();
  const unhealthy = all.filter((node) => healthOf(node) !== "healthy");
  const isGood = status.quorum && status.healthy && !unhealthy.length && !isOwnNodeGone();
  if (all.length === 1) return { tone: isGood ? "good" : "bad", title: problems(unhealthy)[0] ?? `${all[0].id} is healthy.`, sentences: ["It is the only node."] };
  const title = headline(all);
  if (isGood) return { tone: "good", title, sentences: [`All ${all.length} nodes healthy.`, consequence(status)] };
  const health = isOwnNodeGone() ? [gone, ...problems(unhealthy.filter((node) => node.id !== state.home))] : problems(unhealthy);
  return { tone: status.quorum || all.some(isSolo) ? "warn" : "bad", title, sentences: [...health, consequence(status)] };
}

/** Returns the warnings of the own node, but not one that only says which nodes it waits for. */
function warnings() {
  if (!state.status || isOwnNodeGone()) return [];
  const { warnings, obstacle } = ownStatus();
  return warnings.filter((text) => obstacle?.kind !== "waiting" || text !== obstacle.text);
}

function show() {
  const { tone, title, sentences } = verdict();
  const links = isOwnNodeGone() ? alternatives().map((node) => ({ name: node.id, href: `${nodeUrl(node)}/#/${currentView()}` })) : [];
  setText(byId("live"), state.primary && !isSilent() ? `live from ${state.primary}` : "");
  const content = JSON.stringify([tone, title, sentences, links, warnings()]);
  if (content === shown) return;
  shown = content;
  document.title = state.status ? `${title} – ${state.status.cluster_name}` : "stegcluster";
  byId("banner").className = `banner ${tone}`;
  byId("banner").replaceChildren(
    h("p", {}, h("strong", {}, title), ` ${sentences.join(" ")}`),
    ...links.map(({ name, href }, index) => h("a", { class: index ? "button" : "button primary", href }, `Continue on ${name}`)),
    ...(links.some(({ href }) => isUnencrypted(href)) ? [h("p", { class: "note" }, "The connection to another machine is not encrypted. Others on this network can read what you enter there.")] : []),
  );
  byId("warnings").replaceChildren(...warnings().map((warning) => h("li", {}, ...prose(sentence(warning)))));
}

export function startVerdict() {
  for (const topic of ["status", "leader", "streams"]) on(topic, show);
  addEventListener("hashchange", show);
}
