// The list of recipients in the Mark view. The node parses it, by the same rules as for the command
// line, and this module shows the result while the user types. Start at `readRecipients`.

import { requestJson, showError, warningNotes } from "./api.js";
import { byId, h } from "./dom.js";
import { plural } from "./format.js";

const DEBOUNCE_MS = 250;
const FORMATS = {
  lines: "read as one name on each line; a comma is part of the name",
  csv: "read as a table with a header",
};

const textarea = byId("mark-names");
const fileInput = byId("mark-list-file");
const preview = byId("mark-list");
const help = [...preview.childNodes];

/** The loaded file, which replaces the text. The node detects its encoding. */
let file = null;
/** Counts the changes of the list, so that a late response cannot show an older list. */
let generation = 0;
let timer = 0;

export const hasRecipients = () => file !== null || textarea.value.trim() !== "";

/**
 * Parses the list as it is now, shows it, and returns its recipients as `{name, email?, directory}`.
 * Shows and throws the error if the node rejects the list.
 */
export async function readRecipients(signal) {
  clearTimeout(timer);
  generation += 1;
  const current = generation;
  const body = new FormData();
  body.set("list", file ?? textarea.value);
  try {
    const parsed = await requestJson("/api/recipients", { method: "POST", body, signal });
    if (current === generation) showList(parsed);
    return parsed.recipients;
  } catch (error) {
    const message = h("p");
    showError(message, "read the list", error);
    if (current === generation) showPreview(message);
    throw error;
  }
}

/** Returns an element with the recipient's address, or null if there is none or the name includes it. */
export const addressNote = ({ name, email }) => (email && !name.includes(email) ? h("small", {}, ` ${email}`) : null);

function showPreview(...content) {
  preview.replaceChildren(...content);
  preview.removeAttribute("aria-busy");
}

function showList({ format, recipients, warnings }) {
  const count = h("strong", {}, plural(recipients.length, "recipient"));
  const item = (recipient) => h("li", {}, h("bdi", {}, recipient.name), addressNote(recipient));
  showPreview(h("p", { role: "status" }, count, `, ${FORMATS[format] ?? format}.`), ...warningNotes(warnings), h("ol", {}, ...recipients.map(item)));
}

/** Replaces the source of the list: `chosen` is a file, or null for the text. */
function useSource(chosen) {
  file = chosen;
  if (file) textarea.value = "";
  textarea.placeholder = file ? `The list is from ${file.name}. Type here to replace it.` : "";
  generation += 1;
  clearTimeout(timer);
  if (!hasRecipients()) return showPreview(...help);
  preview.setAttribute("aria-busy", "true");
  // `readRecipients` has shown the error.
  timer = setTimeout(() => readRecipients().catch(() => {}), DEBOUNCE_MS);
}

export function startRecipients() {
  textarea.addEventListener("input", () => useSource(null));
  textarea.addEventListener("drop", ({ dataTransfer }) => {
    if (dataTransfer.files.length) useSource(dataTransfer.files[0]);
  });
  byId("mark-list-load").addEventListener("click", () => fileInput.click());
  fileInput.addEventListener("change", () => {
    if (fileInput.files.length) useSource(fileInput.files[0]);
    // Without this, choosing the same file again after a correction would send no event.
    fileInput.value = "";
  });
  // A browser may restore the text after a reload.
  useSource(null);
}
