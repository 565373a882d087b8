// Keeps marked copies on the browser's disk, because a batch may not fit into memory. Start at
// `storeCopy`.
//
// Each page has its own IndexedDB database, which it keeps open. A browser deletes a database only
// when no page has it open. So a new page can request the deletion of all others: those of open
// tabs stay until their tab closes.

import { newId } from "./api.js";

const DATABASE_PREFIX = "stegcluster.copies.";
const STORE = "copies";

/** The browser cannot store a copy, or has lost one. */
export class StorageError extends Error {
  constructor(cause) {
    const isFull = cause?.name === "QuotaExceededError";
    const fullText = "this browser has no space for more copies; download the finished ones, and mark for fewer recipients at a time. Or free some disk space, or use a browser window that is not private";
    super(isFull ? fullText : `this browser’s storage failed (${cause?.message ?? "a copy is missing"}); allow this site to store data, and press Mark again`);
    this.isFull = isFull;
  }
}

/** A promise of this page's database, or null if it is not open. */
let database = null;

function openDatabase() {
  return new Promise((resolve, reject) => {
    const request = indexedDB.open(DATABASE_PREFIX + newId());
    request.onupgradeneeded = () => request.result.createObjectStore(STORE);
    request.onerror = () => reject(request.error);
    request.onsuccess = () => {
      // The browser closes the database if the user clears the site's data.
      request.result.onclose = () => (database = null);
      resolve(request.result);
    };
  });
}

/** Runs `work` in a transaction, waits for its commit, and returns the result of its request. */
async function transact(mode, work) {
  try {
    database ??= openDatabase();
    const opened = await database.catch((error) => {
      database = null;
      throw error;
    });
    const transaction = opened.transaction(STORE, mode);
    const request = work(transaction.objectStore(STORE));
    await new Promise((resolve, reject) => {
      transaction.oncomplete = resolve;
      transaction.onabort = () => reject(transaction.error);
    });
    return request.result;
  } catch (error) {
    throw new StorageError(error);
  }
}

// These throw a `StorageError` if they fail.
export const storeCopy = (key, blob) => transact("readwrite", (store) => store.put(blob, key));
export const deleteCopy = (key) => transact("readwrite", (store) => store.delete(key));
export const storedKeys = async () => new Set(await transact("readonly", (store) => store.getAllKeys()));

/** Returns a blob that refers to the stored copy. This does not read the copy into memory. */
export async function loadCopy(key) {
  const blob = await transact("readonly", (store) => store.get(key));
  if (!blob) throw new StorageError(null);
  return blob;
}

/** Deletes the copies of closed pages, and the record ids that version 0.8.0 has stored. */
export async function cleanStorage() {
  try {
    for (const { name } of await indexedDB.databases()) {
      if (name.startsWith(DATABASE_PREFIX)) indexedDB.deleteDatabase(name);
    }
    for (const name of Object.keys(localStorage)) if (name.startsWith("stegcluster.record.")) localStorage.removeItem(name);
  } catch {
    // The browser blocks this site's storage, so there is nothing to delete.
  }
}
