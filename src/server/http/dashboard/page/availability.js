// Offers only what can work. The situation is a set of classes on the root element, by which the
// style sheet hides parts of the page. Buttons whose request would fail are disabled.

import { howToGetToken, NAMES_NEED_TOKEN, onTokenChange } from "./access.js";
import { byId, prose, setAttr, setText } from "./dom.js";
import { currentView, refreshView } from "./router.js";
import { isAtNodePort, isFromSoloNode, nodes, on, state } from "./state.js";
import { isOwnNodeGone, isSilent, ownStatus } from "./streams.js";

let wasUsable = false;
let shownAdvice = null;

/** Links a visitor to the node on the browser's machine, if there is one that works. */
function showOwnNodeLink() {
  const own = nodes().find((node) => node.id === state.visitor.own_node && node.responds);
  const hasLink = own !== undefined && isAtNodePort();
  document.documentElement.classList.toggle("has-own-node", hasLink);
  if (!hasLink) return;
  for (const link of document.querySelectorAll("a.own-node")) {
    setText(link, `Open the page of ${own.id}`);
    setAttr(link, "href", `${location.protocol}//127.0.0.1:${own.http_port}/#/${currentView()}`);
  }
}

function showTokenAdvice() {
  // Replacing the same text would end the user's selection in it.
  if (state.tokenAdvice === shownAdvice) return;
  shownAdvice = state.tokenAdvice;
  for (const text of document.querySelectorAll(".if-needs-token p")) text.replaceChildren(...prose(`${NAMES_NEED_TOKEN} ${howToGetToken(state.home)}`));
}

function show() {
  if (!state.status) return;
  const own = ownStatus();
  // A lost quorum usually returns within milliseconds, and requests wait for it. Solo mode lasts.
  const isRecording = own.cluster_uuid !== null && !isFromSoloNode(own);
  const situation = {
    "is-single": state.status.nodes.length === 1,
    "is-large": state.status.nodes.length > 3,
    "is-temporary": state.status.temporary,
    "is-visitor": state.visitor !== null,
    "needs-token": state.tokenAdvice !== null,
    "is-gone": isOwnNodeGone(),
    "is-silent": isSilent(),
    "is-not-recording": !isRecording,
  };
  for (const [name, applies] of Object.entries(situation)) document.documentElement.classList.toggle(name, applies);
  if (state.visitor) showOwnNodeLink();
  const isGone = isOwnNodeGone();
  const has = { "any-node": !isSilent(), "own-node": !isGone, quorum: isRecording, "own-quorum": !isGone && isRecording };
  for (const control of document.querySelectorAll("[data-needs]")) control.disabled = !has[control.dataset.needs];
  for (const option of document.querySelectorAll("option:disabled:checked")) option.parentElement.selectedIndex = 0;
  showTokenAdvice();
  const isUsable = !isGone && state.tokenAdvice === null;
  if (isUsable && !wasUsable) refreshView();
  wasUsable = isUsable;
  setText(byId("cluster-name"), state.status.cluster_name);
}

/** Warns in each form if its content would cross a network without HTTPS. */
function showEncryption() {
  // A browser counts HTTPS and its own machine's loopback addresses as secure.
  document.documentElement.classList.toggle("is-unencrypted", !isSecureContext);
  for (const warning of document.querySelectorAll(".if-unencrypted")) {
    setText(warning, `The connection to ${location.hostname} is not encrypted. If that is another machine, others on this network can read what you enter here.`);
  }
}

export function startAvailability() {
  showEncryption();
  on("status", show);
  on("streams", show);
  onTokenChange(show);
  addEventListener("hashchange", show);
}
