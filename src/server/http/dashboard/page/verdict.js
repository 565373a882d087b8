// The banner above every view: the node's verdict (`api/verdict.rs`), which nodes are not healthy,
// and where to continue if the node of this page is gone. Start at `show`.

import { byId, h, prose, setText } from "./dom.js";
import { list, plural, sentence } from "./format.js";
import { currentView } from "./router.js";
import { healthOf, isSolo, nodeUrl, nodes, on, roleOf, state, workingLeader } from "./state.js";
import { alternatives, isOwnNodeGone, isSilent, ownStatus } from "./streams.js";

/** The content of the verdict, as JSON. Drawing it again would take the focus from its links. */
let shown = "";

const TONES = { healthy: "good", degraded: "warn", no_quorum: "bad" };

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

/** Explains the rows that say "Leader", although those nodes cannot commit. */
function powerlessLeaders(all) {
  const names = all.filter((node) => roleOf(node) === "Leader" && node.id !== workingLeader() && !isSolo(node)).map((node) => node.id);
  if (workingLeader() || !names.length) return [];
  return [`${list(names)} still ${names.length > 1 ? "have" : "has"} the role of leader, but cannot store records.`];
}

/** Explains the rows of the nodes in solo mode. */
function soloNodes(all) {
  const names = all.filter(isSolo).map((node) => node.id);
  if (!names.length) return [];
  return [`${list(names)} ${names.length > 1 ? "are" : "is"} in solo mode, and cannot store records.`];
}

/** Returns `{tone, title, sentences}`. */
function verdict() {
  const { status } = state;
  if (state.lacksToken) return { tone: "warn", title: "This cluster requires an access token.", sentences: [] };
  if (state.isOtherCluster) return { tone: "bad", title: "Another cluster now responds at this address.", sentences: ["Start the node of this page again, or reload the page to use the other cluster."] };
  if (!status) return { tone: "", title: "Connecting…", sentences: [] };
  const gone = `${state.home}, which served this page, does not respond.`;
  if (isSilent()) {
    const lastAt = new Date(state.statusTime_ms).toLocaleTimeString("en-GB");
    return { tone: "bad", title: state.streams.size > 1 ? "No node responds." : gone, sentences: [`This page shows the state at ${lastAt}.`] };
  }
  const { health = "degraded", title = "", outlook = "" } = status.verdict ?? {};
  const all = nodes();
  const unhealthy = all.filter((node) => healthOf(node) !== "healthy");
  const absent = isOwnNodeGone() ? [gone, ...problems(unhealthy.filter((node) => node.id !== state.home))] : problems(unhealthy);
  if (health !== "healthy" || absent.length) {
    const tone = health === "healthy" || all.some(isSolo) ? "warn" : TONES[health];
    return { tone, title, sentences: [...absent, ...powerlessLeaders(all), ...soloNodes(all), outlook] };
  }
  if (all.length > 1) return { tone: TONES[health], title, sentences: [`All ${all.length} nodes healthy.`, outlook] };
  // The style sheet hides a good verdict on a single node.
  if (warnings().length) return { tone: "warn", title, sentences: [`It has ${plural(warnings().length, "warning")}, in the view Cluster.`] };
  return { tone: TONES[health], title, sentences: [outlook] };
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
  );
  byId("warnings").replaceChildren(...warnings().map((warning) => h("li", {}, ...prose(sentence(warning)))));
}

export function startVerdict() {
  for (const topic of ["status", "leader", "streams"]) on(topic, show);
  addEventListener("hashchange", show);
}
