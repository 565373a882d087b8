// Prompts for access tokens when a node requires one. Tokens are kept for this browser tab only, and
// each is sent only to the nodes that it is for.

import { announce, byId, h } from "./dom.js";
import { state } from "./state.js";

const KEY = "stegcluster.tokens";
/** The key for a token that is valid for all nodes, because they share a token file or were started together. */
const ALL = "*";

const tokens = new Map(Object.entries(loadTokens()));
const listeners = [];

function loadTokens() {
  try {
    return JSON.parse(sessionStorage.getItem(KEY)) ?? {};
  } catch {
    return {};
  }
}

function saveTokens() {
  try {
    sessionStorage.setItem(KEY, JSON.stringify(Object.fromEntries(tokens)));
  } catch {
    // Storage is unavailable, so the tokens last only until the page is closed.
  }
  for (const listener of listeners) listener();
  showButton();
}

export const onTokenChange = (listener) => listeners.push(listener);

const isShared = () => state.status?.access === "tokens";

/** Returns the token for reads and embeds. */
export const tokenFor = () => tokens.get(ALL) ?? null;

/** Returns the token for admin requests to `node`. */
export const adminTokenFor = (node) => tokens.get(ALL) ?? tokens.get(node) ?? null;

export function setToken(node, token, forAll = isShared()) {
  tokens.set(forAll ? ALL : node, token);
  saveTokens();
}

export function forgetToken(node) {
  tokens.delete(ALL);
  tokens.delete(node);
  saveTokens();
}

let pendingPrompt = null;

/**
 * Prompts the user for a token for `node`. Resolves to true if one was given.
 * Parallel calls share one dialog.
 */
export function promptToken(node, reason, forAll = isShared()) {
  pendingPrompt ??= showPrompt(node, reason, forAll).finally(() => {
    pendingPrompt = null;
  });
  return pendingPrompt;
}

function showPrompt(node, reason, forAll) {
  const dialog = byId("token-dialog");
  const input = byId("token-input");
  byId("token-why").textContent = reason;
  byId("token-where").replaceChildren(
    ...(forAll
      ? ["Your operator has one for you, from the cluster’s token file."]
      : ["It is in the file ", h("code", {}, "admin.token"), ` in the data directory of ${node ?? "the node"}; the node shows the path when it starts.`]),
  );
  input.value = "";
  dialog.returnValue = "";
  dialog.showModal();
  return new Promise((resolve) => {
    dialog.addEventListener(
      "close",
      () => {
        const given = dialog.returnValue === "use" && input.value.trim() !== "";
        if (given) setToken(node, input.value.trim(), forAll);
        input.value = "";
        resolve(given);
      },
      { once: true },
    );
  });
}

function showButton() {
  const button = byId("forget-token");
  button.hidden = tokens.size === 0;
}

/**
 * Waits until the user has given a token. The dialog opens once automatically, and then whenever the
 * user presses the button.
 */
export async function waitForToken() {
  const button = byId("enter-token");
  const reason = tokens.has(ALL) ? "The token of this page is no longer valid." : "This cluster requires an access token.";
  tokens.delete(ALL);
  for (let given = await promptToken(null, reason, true); !given; given = await promptToken(null, reason, true)) {
    button.hidden = false;
    announce("This cluster requires an access token");
    await new Promise((resolve) => button.addEventListener("click", resolve, { once: true }));
  }
  button.hidden = true;
}

/** Takes the token from a link such as `serve --local` prints, and removes it from the address bar. */
function takeLinkToken() {
  const token = new URLSearchParams(location.hash.slice(1)).get("token");
  if (!token) return;
  history.replaceState(null, "", "#/cluster");
  setToken(null, token, true);
}

export function startAccess() {
  takeLinkToken();
  // A link that is pasted into an open dashboard does not reload the page.
  addEventListener("hashchange", takeLinkToken);
  showButton();
  byId("forget-token").addEventListener("click", () => {
    tokens.clear();
    saveTokens();
  });
  byId("token-cancel").addEventListener("click", () => byId("token-dialog").close("cancel"));
}
