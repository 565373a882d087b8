// Offers only what can work. The situation is a set of classes on the root element, by which the
// style sheet hides parts of the page. Buttons whose request would fail are disabled.

import { howToGetToken, NAMES_NEED_TOKEN, onTokenChange } from "./access.js";
import { request } from "./api.js";
import { byId, prose, setAttr, setText } from "./dom.js";
import { currentView, refreshView } from "./router.js";
import { isAtNodePort, isConnectionPrivate, isFromSoloNode, nodes, on, state } from "./state.js";
import { isOwnNodeGone, isSilent, ownStatus } from "./streams.js";

let wasUsable = false;
let wasPrivate = isSecureContext;
let situationRequest = null;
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
  if (!isGone) askForSituation();
  showEncryption();
  const isUsable = !isGone && state.tokenAdvice === null;
  if ((isUsable && !wasUsable) || (isConnectionPrivate() && !wasPrivate)) refreshView();
  wasUsable = isUsable;
  wasPrivate = isConnectionPrivate();
  setText(byId("cluster-name"), state.status.cluster_name);
}

/**
 * Replaces Embed and Extract with a link to the reader, if their content would cross a network in
 * clear. The other forms then get a warning.
 */
function showEncryption() {
  const { classList } = document.documentElement;
  const isKnown = state.situation !== null && (!state.situation.is_local || state.home !== null);
  classList.toggle("is-private", isConnectionPrivate());
  classList.toggle("is-unencrypted", isKnown && !isConnectionPrivate());
  classList.toggle("has-reader", state.situation?.has_reader === true);
  for (const warning of document.querySelectorAll(".message.unless-private")) {
    setText(warning, `The connection to ${location.hostname} is not encrypted. Others on this network can read what you enter here.`);
  }
}

/** Asks the node for the page's situation. If that fails, `show` asks again. */
function askForSituation() {
  situationRequest ??= fetch("page/situation.json", { cache: "no-store" })
    .then(async (response) => {
      if (!response.ok) throw new Error(`status ${response.status}`);
      state.situation = await response.json();
      showEncryption();
      show();
    })
    .catch(() => (situationRequest = null));
}

/** Prompts until the node accepts a token. Any private request does that, whatever else comes of it. */
const askForToken = () => request("/api/v1/records?limit=1", { node: state.home }).catch(() => {});

export function startAvailability() {
  for (const button of document.querySelectorAll(".if-needs-token button")) button.addEventListener("click", askForToken);
  askForSituation();
  showEncryption();
  on("status", show);
  on("streams", show);
  onTokenChange(show);
  addEventListener("hashchange", show);
}
