// The list of recipients in the Mark view. The node parses it, by the same rules as for the command
// line, and this module shows the result while the user types. Start at `readRecipients`.

import { onTokenChange, tokenFor } from "./access.js";
import { requestJson, warningNotes } from "./api.js";
import { byId, h } from "./dom.js";
import { fullPathOf, isFromFolder } from "./files.js";
import { plural } from "./format.js";
import { Outcome, typingPause } from "./outcome.js";
import { state } from "./state.js";

/** The node explains what to do about a spreadsheet. */
const LIST_NAME = /\.(csv|tsv|txt|xlsx?|ods)$|^[^.]*$/i;
/** A folder may have notes too, and the manifest of an earlier delivery. */
const LIST_IN_FOLDER = /^[^/]*\/(?!manifest\.csv$|\.)[^/]*\.[ct]sv$/i;

const textarea = byId("mark-names");
const fileInput = byId("mark-list-file");
const preview = new Outcome(byId("mark-list"));

/** The loaded file, which replaces the text. The node detects its encoding. */
let file = null;
/** The numbers of the lines of `file` whose recipients were erased. */
let erasedLines = [];
/** True if a batch has had the list, so that a list which comes with new images replaces it. */
let isUsed = false;

export const markListAsUsed = () => (isUsed = true);

export const hasRecipients = () => file !== null || textarea.value.trim() !== "";

/**
 * Parses the list as it is now. Returns `{format, name_columns, address_columns, warnings,
 * recipients: {name, email?, for, directory, suffix, lines}[]}`.
 */
export async function readRecipients(signal) {
  const body = new FormData();
  body.set("list", file ?? textarea.value);
  const list = await requestJson("/api/recipients", { method: "POST", body, signal });
  if (!erasedLines.length) return list;
  // A warning may have an erased name.
  return { ...list, warnings: [], recipients: list.recipients.filter(({ lines }) => !erasedLines.includes(lines[0])) };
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
  [file, erasedLines, isUsed] = [chosen, [], false];
  if (file) textarea.value = "";
  textarea.placeholder = file ? `The list is from ${file.name}. Type here to replace it.` : "";
  showPreview();
}

/** Takes the erased `names` out of the list. Empties a list that cannot be read, or has no others. */
export async function dropFromList(names) {
  if (!hasRecipients()) return;
  const source = file ?? textarea.value;
  const { recipients } = await readRecipients().catch(() => ({ recipients: [] }));
  // The numbers of the lines are those of the list that was sent.
  if (source !== (file ?? textarea.value)) return dropFromList(names);
  const erased = recipients.filter((recipient) => names.has(recipient.for));
  const lines = erased.flatMap((recipient) => recipient.lines);
  if (erased.length === recipients.length) {
    textarea.value = "";
    return useSource(null);
  }
  if (file) erasedLines.push(...lines);
  else textarea.value = textarea.value.split("\n").filter((_, index) => !lines.includes(index + 1)).join("\n");
  showPreview();
}

function showPreview() {
  // Only the node can read the list. A prompt for its token would interrupt the user's typing.
  if (hasRecipients() && state.tokenAdvice === null) preview.run("read the list", showList);
  else preview.clear();
}

/**
 * Loads the list among the `skipped` files, and deletes it from them. A list that comes along with
 * images does not replace one that the user has given for those images.
 */
export function takeList(skipped, hasImages) {
  const named = [...skipped.keys()].filter((other) => !isFromFolder(other) && !other.name.startsWith(".") && LIST_NAME.test(other.name));
  const lists = named.length ? named : [...skipped.keys()].filter((other) => LIST_IN_FOLDER.test(fullPathOf(other)));
  if (lists.length === 1 && !(hasImages && hasRecipients() && !isUsed)) {
    useSource(lists[0]);
    skipped.delete(lists[0]);
    return;
  }
  for (const list of lists) skipped.set(list, "to use it as the list of recipients, drop it alone");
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
