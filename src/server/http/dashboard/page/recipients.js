// The list of recipients in the Mark view. The node parses it, by the same rules as for the command
// line, and this module shows the result while the user types. Start at `readRecipients`.

import { onTokenChange, tokenFor } from "./access.js";
import { requestJson, warningNotes } from "./api.js";
import { byId, h } from "./dom.js";
import { isFromFolder } from "./files.js";
import { plural } from "./format.js";
import { Outcome, typingPause } from "./outcome.js";
import { state } from "./state.js";

/** The node explains what to do about a spreadsheet. */
const LIST_NAME = /\.(csv|tsv|txt|xlsx?|ods)$|^[^.]*$/i;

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
  const item = (recipient) => h("li", {}, h("bdi", {}, recipient.for));
  // The list has no numbers, because those in the warnings count the lines of its text.
  show(h("p", { role: "status" }, count, `, ${reading(list)}.`), ...warningNotes(warnings), h("ul", {}, ...recipients.map(item)));
}

/** Replaces the source of the list: `chosen` is a file, or null for the text. */
function useSource(chosen) {
  file = chosen;
  if (file) textarea.value = "";
  textarea.placeholder = file ? `The list is from ${file.name}. Type here to replace it.` : "";
  showPreview();
}

/** Empties the list, unless it is known to have none of the erased `names`. */
export async function dropListWith(names) {
  if (!hasRecipients()) return;
  const list = await readRecipients().catch(() => null);
  if (list && !list.recipients.some((recipient) => names.has(recipient.for))) return;
  textarea.value = "";
  useSource(null);
}

function showPreview() {
  // Only the node can read the list. A prompt for its token would interrupt the user's typing.
  if (hasRecipients() && state.tokenAdvice === null) preview.run("read the list", showList);
  else preview.clear();
}

/**
 * Loads the list among the dropped files that are no images, and returns the others. A list that
 * only comes along with images does not replace one that the user has given.
 */
export function takeList(others, hasImages) {
  const lists = others.filter((other) => LIST_NAME.test(other.name) && !isFromFolder(other));
  if (lists.length !== 1 || (hasImages && hasRecipients())) return others;
  useSource(lists[0]);
  return others.filter((other) => other !== lists[0]);
}

export function startRecipients() {
  onTokenChange(() => tokenFor(".") && showPreview());
  textarea.addEventListener("input", () => useSource(null));
  byId("mark-list-load").addEventListener("click", () => {
    // Without this, choosing the same file again after a correction would send no event.
    fileInput.value = "";
    fileInput.click();
  });
  fileInput.addEventListener("input", () => useSource(fileInput.files[0] ?? null));
}
