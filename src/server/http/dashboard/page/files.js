// Remembers where a user's files were in a dropped folder, and asks the node which of them are
// images.

import { requestJson } from "./api.js";

/** Enough for the node to recognise a format. */
const HEAD_BYTES = 64;

/** Sends `value` to a route below `/api/delivery`, and returns the response. */
export function askAboutBatch(route, value, signal) {
  const body = new FormData();
  body.set("list", new Blob([JSON.stringify(value)]));
  return requestJson(`/api/delivery/${route}`, { method: "POST", body, signal });
}

/** Returns why each of `files` is skipped, or null for an image. */
export async function skipReasons(files) {
  const describe = async (file) => {
    const head = await file.slice(0, HEAD_BYTES).arrayBuffer().catch(() => new ArrayBuffer());
    return { path: fullPathOf(file), head_b64: btoa(String.fromCharCode(...new Uint8Array(head))) };
  };
  return askAboutBatch("files", await Promise.all(files.map(describe)));
}

/** The path of each file of a dropped folder. It begins with the name of that folder. */
const locations = new WeakMap();

/** Returns the path of `file` in a dropped folder, or else its name. */
export const fullPathOf = (file) => locations.get(file) ?? file.name;

/** Returns a function that gives the label of each of `files`. Of one folder, it omits the name. */
export function labels(files) {
  const folders = new Set(files.filter(isFromFolder).map((file) => fullPathOf(file).split("/")[0]));
  return folders.size > 1 ? fullPathOf : (file) => fullPathOf(file).replace(/^[^/]*\//, "");
}

/** Returns true if the user has chosen one file twice. */
export const isSameFile = (a, b) => a.size === b.size && a.lastModified === b.lastModified && fullPathOf(a) === fullPathOf(b);

/** Returns true if `file` was found in a folder, so that the user may not have meant it. */
export const isFromFolder = (file) => locations.has(file);

/** Returns the files in a dropped `FileSystemDirectoryEntry`, and in its subfolders. */
export async function filesBelow(folder) {
  const reader = folder.createReader();
  const children = [];
  // Each call returns only a part of the entries.
  for (;;) {
    const part = await new Promise((resolve, reject) => reader.readEntries(resolve, reject));
    if (!part.length) break;
    children.push(...part);
  }
  children.sort((a, b) => a.name.localeCompare(b.name));
  const read = async (entry) => {
    if (entry.isDirectory) return filesBelow(entry);
    const file = await new Promise((resolve, reject) => entry.file(resolve, reject));
    locations.set(file, entry.fullPath.slice(1));
    return [file];
  };
  return (await Promise.all(children.map(read))).flat();
}
