// Decides what each recipient gets: the ZIP files and the manifest. The node has named the copies.
// Start at `deliveries`.

import { makeZip } from "./client-zip.min.js";
import { loadCopy } from "./storage.js";

const MANIFEST_NAME = "manifest.csv";
const MANIFEST_COLUMNS = ["recipient", "email", "file", "record", "zip"];

/**
 * @typedef {object} Delivery the one file that a recipient gets.
 * @property {{name, email?, directory, suffix}} recipient
 * @property {{name, isRenamed, copy}[]} files the finished copies, with their paths. `isRenamed` is
 *   true if another copy would have had the same path.
 * @property {boolean} isZip false if one image was chosen. The delivery is then that copy.
 * @property {boolean} isComplete
 * @property {string|undefined} name undefined if no copy is finished.
 */

/**
 * Returns a `Delivery` for each recipient.
 *
 * @param {{rows, files, isSeveral}} batch Its `rows` have the finished copies of each recipient.
 */
export function deliveries({ rows, files, isSeveral }) {
  if (isSeveral) return rows.map((row) => zipDelivery(row, files.length));
  const finished = rows.filter((row) => row.copies.length);
  const names = uniqueNames(finished.map(({ copies }) => copies[0].names.with_recipient));
  const nameOf = new Map(finished.map((row, index) => [row, names[index]]));
  return rows.map((row) => {
    const name = nameOf.get(row);
    return { recipient: row.recipient, files: row.copies.map((copy) => ({ name, copy })), isZip: false, isComplete: nameOf.has(row), name };
  });
}

function zipDelivery({ recipient, copies }, imageCount) {
  const wanted = copies.map(entryPath);
  const names = uniqueNames(wanted);
  const files = copies.map((copy, index) => ({ name: names[index], isRenamed: names[index] !== wanted[index], copy }));
  const isComplete = copies.length === imageCount;
  const name = copies.length ? `${recipient.directory}${isComplete ? "" : ".INCOMPLETE"}.zip` : undefined;
  return { recipient, files, isZip: true, isComplete, name };
}

// ---- Names ----

/** Returns the path of a copy in its recipient's ZIP. Some programs read a backslash as a slash. */
const entryPath = ({ original, names }) => (original.slice(0, original.lastIndexOf("/") + 1) + names.plain).replace(/[\p{Cc}\\]/gu, "_");

/**
 * Returns paths that differ even if case is ignored. Only a repeated one gets a number. The node
 * cannot do that, because it sees one copy at a time.
 */
function uniqueNames(wanted) {
  const reserved = new Set(wanted.map((name) => name.normalize().toUpperCase()));
  const taken = new Set();
  return wanted.map((first) => {
    for (let number = 1; ; number += 1) {
      const name = number === 1 ? first : first.replace(/\.[^.]*$/, `-${number}$&`);
      const folded = name.normalize().toUpperCase();
      if (taken.has(folded) || (number > 1 && reserved.has(folded))) continue;
      taken.add(folded);
      return name;
    }
  });
}

// ---- Files to download ----

/**
 * Returns a CSV field (RFC 4180). An apostrophe keeps a spreadsheet from running it as a formula,
 * even if that splits the row at semicolons or tabs. `as_text` in the command's `manifest_file.rs`
 * does the same.
 */
function csvField(text) {
  const inert = text.replace(/[^;\t\r\n]+/g, (part) => (/^[\s"']*[=+\-@]/.test(part) ? `'${part}` : part));
  return /[",\r\n]/.test(inert) ? `"${inert.replaceAll('"', '""')}"` : inert;
}

/** Returns the manifest as `{name, blob}`. It has a row for each finished copy. */
export function manifestFile(all) {
  const rows = all.flatMap(({ recipient, files, isZip, name: zipName }) =>
    files.map(({ name, copy }) => [recipient.name, recipient.email ?? "", isZip ? `${recipient.directory}/${name}` : name, copy.record.id, isZip ? zipName : ""]),
  );
  const text = [MANIFEST_COLUMNS, ...rows].map((row) => `${row.map(csvField).join(",")}\r\n`).join("");
  // Without a byte order mark, Excel does not read the file as UTF-8.
  const mark = /\P{ASCII}/u.test(text) ? "\ufeff" : "";
  return { name: MANIFEST_NAME, blob: new Blob([mark, text], { type: "text/csv" }) };
}

/**
 * Returns the stored copies of a delivery as `{name, input}`. Throws a `StorageError` if one is
 * lost.
 */
const load = ({ files }) => Promise.all(files.map(async ({ name, copy }) => ({ name, input: await loadCopy(copy.key) })));

/**
 * Returns a ZIP of `{name, input}` entries. A browser keeps a large blob on its disk, which may be
 * full.
 */
async function zip(entries) {
  try {
    return await new Response(makeZip(entries), { headers: { "Content-Type": "application/zip" } }).blob();
  } catch {
    throw new Error("this browser has no space for a ZIP file of this size; free some disk space, or download for one recipient at a time");
  }
}

/**
 * Returns one recipient's file as `{name, blob}`. Throws if a copy is lost, or if there is no
 * space.
 */
export async function recipientFile(delivery) {
  const copies = await load(delivery);
  return { name: delivery.name, blob: delivery.isZip ? await zip(copies) : copies[0].input };
}

/** Returns a ZIP with the file of each recipient, and the manifest. Throws like `recipientFile`. */
export async function batchFile(all) {
  const entries = [];
  for (const delivery of all.filter(({ name }) => name)) {
    const copies = await load(delivery);
    // An inner ZIP is a stream, so the browser never holds it beside the outer one.
    entries.push({ name: delivery.name, input: delivery.isZip ? makeZip(copies) : copies[0].input });
  }
  const manifest = manifestFile(all);
  const isComplete = all.every((delivery) => delivery.isComplete);
  return { name: `marked-copies${isComplete ? "" : ".INCOMPLETE"}.zip`, blob: await zip([...entries, { name: manifest.name, input: manifest.blob }]) };
}
