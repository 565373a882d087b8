// The list of recipients in the Mark view. The node parses it, by the same rules as for the command
// line, and this module shows the result while the user types. Start at `readRecipients`.

import { onTokenChange, tokenFor } from "./access.js";
import { requestJson, warningNotes } from "./api.js";
import { byId, h } from "./dom.js";
import { plural } from "./format.js";
import { Outcome, typingPause } from "./outcome.js";
import { state } from "./state.js";

const textarea = byId("mark-names");
const fileInput = byId("mark-list-file");
const preview = new Outcome(byId("mark-list"));

/** The loaded file, which replaces the text. The node detects its encoding. */
let file = null;

export const hasRecipients = () => file !== null || textarea.value.trim() !== "";

/**
 * Parses the list as it is now. Returns `{format, name_columns, address_columns, warnings,
 * recipients: {name, email?, for, directory, suffix}[]}`.
 */
export function readRecipients(signal) {
  const body = new FormData();
  body.set("list", file ?? textarea.value);
  return requestJson("/api/recipients", { method: "POST", body, signal });
}

/**
 * Returns an element with the recipient's address, or null if there is none or the name includes
 * it.
 */
export const addressNote = ({ name, email }) => (email && !name.includes(email) ? h("small", {}, ` ${email}`) : null);

/** Says how the node has read the list. */
function reading({ format, name_columns, address_columns }) {
  if (format === "lines") return "read as one name on each line; a comma is part of the name";
  const source = (what, titles, word) => titles.length && `the ${what} from ${titles.map((title) => `“${title}”`).join(` ${word} `)}`;
  return `read as a table, with ${[source("names", name_columns, "and"), source("addresses", address_columns, "or")].filter(Boolean).join(", and ")}`;
}

async function showList({ signal, progress, show }) {
  progress("Reading the list…");
  await typingPause(signal);
  const list = await readRecipients(signal);
  const { recipients, warnings } = list;
  const count = h("strong", {}, plural(recipients.length, "recipient"));
  const item = (recipient) => h("li", {}, h("bdi", {}, recipient.name), addressNote(recipient));
  show(h("p", { role: "status" }, count, `, ${reading(list)}.`), ...warningNotes(warnings), h("ol", {}, ...recipients.map(item)));
}

/** Replaces the source of the list: `chosen` is a file, or null for the text. */
function useSource(chosen) {
  file = chosen;
  if (file) textarea.value = "";
  textarea.placeholder = file ? `The list is from ${file.name}. Type here to replace it.` : "";
  showPreview();
}

function showPreview() {
  // Only the node can read the list. A prompt for its token would interrupt the user's typing.
  if (hasRecipients() && state.tokenAdvice === null) preview.run("read the list", showList);
  else preview.clear();
}

export function startRecipients() {
  onTokenChange(() => tokenFor(".") && showPreview());
  textarea.addEventListener("input", () => useSource(null));
  textarea.addEventListener("drop", ({ dataTransfer }) => {
    if (!dataTransfer.files.length) return;
    fileInput.files = dataTransfer.files;
    fileInput.dispatchEvent(new Event("input", { bubbles: true }));
  });
  byId("mark-list-load").addEventListener("click", () => {
    // Without this, choosing the same file again after a correction would send no event.
    fileInput.value = "";
    fileInput.click();
  });
  fileInput.addEventListener("input", () => useSource(fileInput.files[0] ?? null));
}
