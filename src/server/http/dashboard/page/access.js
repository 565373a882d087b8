// Prompts for an access token when a node requires one. The token is kept for this browser tab
// only, and goes only to the machine that served this page.

import { byId, h } from "./dom.js";
import { isOwnMachine, state } from "./state.js";

const KEY = "stegcluster.token";

let token = loadToken();
const listeners = [];

function loadToken() {
  try {
    return sessionStorage.getItem(KEY) ?? "";
  } catch {
    return "";
  }
}

function setToken(value) {
  token = value;
  try {
    sessionStorage.setItem(KEY, token);
  } catch {
    // Storage is unavailable, so the token lasts only until the page is closed.
  }
  for (const listener of listeners) listener();
  showButton();
}

export const onTokenChange = (listener) => listeners.push(listener);

/** Returns the token for a request to the URL `base`, or an empty string. */
export const tokenFor = (base) => (isOwnMachine(base) ? token : "");

export const forgetToken = () => setToken("");

let pendingPrompt = null;

/**
 * Prompts the user for a token for `node`. Resolves to true if one was given.
 * Parallel calls share one dialog.
 */
export function promptToken(node, reason) {
  pendingPrompt ??= showPrompt(node, reason).finally(() => {
    pendingPrompt = null;
  });
  return pendingPrompt;
}

/** Returns the token in the link that `serve` prints, or null if `text` is no such link. */
const tokenInLink = (text) => new URLSearchParams(text.split("#")[1] ?? "").get("token");

function showPrompt(node, reason) {
  const dialog = byId("token-dialog");
  const input = byId("token-input");
  byId("token-why").textContent = reason;
  byId("token-where").replaceChildren(
    ...(!node || state.status?.access === "tokens"
      ? ["Your operator has one for you, from the cluster’s token file."]
      : ["It is in the file ", h("code", {}, "admin.token"), ` in the data directory of ${node}. You can also paste the link that the node prints in its terminal.`]),
  );
  input.value = "";
  dialog.returnValue = "";
  dialog.showModal();
  return new Promise((resolve) => {
    dialog.addEventListener(
      "close",
      () => {
        const given = dialog.returnValue === "use" && input.value.trim() !== "";
        if (given) setToken(tokenInLink(input.value.trim()) ?? input.value.trim());
        input.value = "";
        resolve(given);
      },
      { once: true },
    );
  });
}

function showButton() {
  const button = byId("forget-token");
  button.hidden = !token;
}

/**
 * Waits until the user has given a token. The dialog opens once automatically, and then whenever
 * the user presses the button.
 */
export async function waitForToken() {
  const button = byId("enter-token");
  const reason = token ? "The token of this page is no longer valid." : "This cluster requires an access token.";
  token = "";
  for (let given = await promptToken(null, reason); !given; given = await promptToken(null, reason)) {
    button.hidden = false;
    button.focus();
    await new Promise((resolve) => button.addEventListener("click", resolve, { once: true }));
  }
  button.hidden = true;
}

/** Takes the token from the link that `serve` prints, and removes it from the address bar. */
function takeLinkToken() {
  const given = tokenInLink(location.hash);
  if (!given) return;
  history.replaceState(null, "", "#/");
  setToken(given);
}

export function startAccess() {
  takeLinkToken();
  // A link that is pasted into an open dashboard does not reload the page.
  addEventListener("hashchange", takeLinkToken);
  showButton();
  byId("forget-token").addEventListener("click", forgetToken);
}
