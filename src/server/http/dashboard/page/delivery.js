// Packs the finished copies of a batch into the files to download. The node has planned their paths
// and their lines of the manifest. Start at `deliveries`.

import { makeZip } from "./client-zip.min.js";
import { loadCopy } from "./storage.js";

/** An id that a client has chosen may have other characters, which are not safe in a CSV file. */
const PLAIN_ID = /^\w[\w.:-]*$/;

/**
 * @typedef {object} Delivery the one file that a recipient gets.
 * @property {{name, email?, for, directory}} recipient
 * @property {{name, copy}[]} files the finished copies, with their paths in that file.
 * @property {boolean} isZip false if one image was chosen. The delivery is then that copy.
 * @property {boolean} isComplete
 * @property {string|undefined} name undefined if no copy is finished.
 */

/** Returns a `Delivery` for each recipient of a batch. */
export function deliveries({ rows, files: images, layout }) {
  const isZip = layout.has_directories;
  return rows.map(({ recipient, slots }) => {
    const start = isZip ? recipient.directory.length + 1 : 0;
    const files = slots.filter(({ copy }) => copy).map(({ planned, copy }) => ({ name: planned.file.slice(start), copy }));
    const isComplete = files.length === images.length;
    const name = isZip && files.length ? `${recipient.directory}${isComplete ? "" : ".INCOMPLETE"}.zip` : files[0]?.name;
    return { recipient, files, isZip, isComplete, name };
  });
}

/** Returns the manifest of a batch as `{name, blob}`. It has a row for each finished copy. */
export function manifestFile({ rows, files, layout }) {
  const slots = rows.flatMap((row) => row.slots).filter(({ copy }) => copy);
  const order = new Map(files.map((file, index) => [file, index]));
  slots.sort((a, b) => order.get(a.file) - order.get(b.file));
  const lines = slots.map(({ planned, copy: { record } }) => `${planned.row}${PLAIN_ID.test(record.id) ? record.id : ""}\n`);
  return { name: layout.manifest_name, blob: new Blob([layout.manifest_header, ...lines], { type: "text/csv" }) };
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

/** Returns a ZIP with the file of each recipient, and the `manifest`. Throws like `recipientFile`. */
export async function batchFile(all, manifest) {
  const entries = [];
  for (const delivery of all.filter(({ name }) => name)) {
    const copies = await load(delivery);
    // An inner ZIP is a stream, so the browser never holds it beside the outer one.
    entries.push({ name: delivery.name, input: delivery.isZip ? makeZip(copies) : copies[0].input });
  }
  const isComplete = all.every((delivery) => delivery.isComplete);
  return { name: `marked-copies${isComplete ? "" : ".INCOMPLETE"}.zip`, blob: await zip([...entries, { name: manifest.name, input: manifest.blob }]) };
}
