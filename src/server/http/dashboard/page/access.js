// Prompts for an access token when a node requires one. The token is kept for this browser tab
// only, and goes only to the machine that served this page.

import { byId, prose } from "./dom.js";
import { isOwnMachine, state } from "./state.js";

const KEY = "stegcluster.token";

/** A header can carry only these characters, and a node makes and accepts no others. */
const TOKEN_FORM = /^[!-~]*$/;
const REFUSED = "The node did not accept the token.";
const MALFORMED = "That is not a token: it has a curly quote, a space or another character that no token has. Copy only the token itself.";

let token = loadToken();
/** Why the last token was dropped, for the next prompt. It is empty if none was. */
let refusal = "";
const listeners = [];

function loadToken() {
  try {
    return sessionStorage.getItem(KEY) ?? "";
  } catch {
    return "";
  }
}

export function setToken(value) {
  const isMalformed = !TOKEN_FORM.test(value);
  token = isMalformed ? "" : value;
  if (value) refusal = isMalformed ? MALFORMED : "";
  try {
    sessionStorage.setItem(KEY, token);
  } catch {
    // Storage is unavailable, so the token lasts only until the page is closed.
  }
  // The node decides anew, when the page connects with this token.
  if (token) state.tokenAdvice = null;
  for (const listener of listeners) listener();
  showButton();
}

export const onTokenChange = (listener) => listeners.push(listener);

/** Returns the token for a request to the URL `base`, or an empty string. */
export const tokenFor = (base) => (isOwnMachine(base) ? token : "");

/** Forgets a token that the node has rejected, unless a new one has replaced it. The next prompt says so. */
export function refuseToken(rejected) {
  if (!token || token !== rejected) return;
  refusal = REFUSED;
  setToken("");
}

let pendingPrompt = null;

/**
 * Prompts the user for a token for `node`. Resolves to true if one was given.
 * Parallel calls share one dialog.
 */
export function promptToken(node, reason) {
  pendingPrompt ??= promptUntilWellFormed(node, reason).finally(() => {
    pendingPrompt = null;
  });
  return pendingPrompt;
}

async function promptUntilWellFormed(node, reason) {
  while (await showPrompt(node, reason)) if (token) return true;
  return false;
}

/** Returns the token in the link that `serve` prints, or null if `text` is no such link. */
const tokenInLink = (text) => new URLSearchParams(text.split("#")[1] ?? "").get("token");

/** Says where the token of `node` is. */
export function howToGetToken(node) {
  const advice = state.tokenAdvice ?? "run `stegcluster status` on the node’s machine";
  return `To get the token, ${advice}, and paste the link that it prints. The token is also in the file \`admin.token\` in the data directory of ${node}. It is new after each start of the node.`;
}

/** Why the views Mark, Trace and Records ask for a token. */
export const NAMES_NEED_TOKEN = "The names of recipients are private, so this page needs the node’s token.";

function showPrompt(node, reason) {
  const dialog = byId("token-dialog");
  const input = byId("token-input");
  byId("token-why").textContent = `${refusal} ${reason}`.trim();
  refusal = "";
  const isFromFile = !node || state.status?.access === "tokens";
  byId("token-where").replaceChildren(...prose(isFromFile ? "Your operator has one for you, from the cluster’s token file." : howToGetToken(node)));
  input.value = "";
  dialog.returnValue = "";
  dialog.showModal();
  return new Promise((resolve) => {
    dialog.addEventListener(
      "close",
      () => {
        const isTyped = dialog.returnValue === "use" && input.value.trim() !== "";
        if (isTyped) setToken(tokenInLink(input.value.trim()) ?? input.value.trim());
        input.value = "";
        resolve(isTyped || dialog.returnValue === "link");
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
  const reason = "This cluster requires an access token.";
  refuseToken(token);
  for (let given = await promptToken(null, reason); !given; given = await promptToken(null, reason)) {
    button.hidden = false;
    button.focus();
    await new Promise((resolve) => button.addEventListener("click", resolve, { once: true }));
  }
  button.hidden = true;
}

/** Takes the token from the link that `serve` prints, and removes it from the address bar. */
function takeLinkToken(event) {
  const given = tokenInLink(location.hash);
  if (!given) return;
  history.replaceState(null, "", (event && new URL(event.oldURL).hash) || "#/");
  setToken(given);
  byId("token-dialog").close("link");
}

export function startAccess() {
  takeLinkToken();
  // A link that is pasted into an open dashboard does not reload the page.
  addEventListener("hashchange", takeLinkToken);
  showButton();
}
