// Makes a watermarked copy of each image for each recipient, unless this page has that copy
// already. This module does not use the document. Start at `Batch.run`.

import { fileDigest, requestJson } from "./api.js";
import { copyPaths, fullPathOf, isFromFolder, titleOf } from "./files.js";
import { fromBase64 } from "./image.js";
import { sha256 } from "./sha256.js";
import { StorageError, deleteCopy, recordIdFor, renewRecordId, storeCopy, storedKeys } from "./storage.js";

/** Errors that would repeat for the image's other recipients. */
const IMAGE_ERRORS = ["not_an_image", "too_large", "image_too_small", "cannot_mark", "unreadable"];

/** This warning comes with a copy, but is about the node, and not about the image. */
const WRONG_CLOCK = "wrong_clock";
/** The advice to make a backup. In its place, `last-backup.js` shows what the last backup lacks. */
const ONLY_LEDGER = "only_ledger";

/** Returns true if no other copy can succeed after `error`. */
const stopsBatch = (error) => error.name === "AbortError" || error instanceof StorageError || error.isTransient;

/**
 * All copies that this page has stored, by their `key`, as `{key, original, names, size, record,
 * isWeak, warnings, nodeWarnings, isDownloaded}`. `original` is the path of the marked file, and
 * `names` are the node's `file_names` for the copy.
 */
const stored = new Map();

/** Returns the copies of all batches that the user has not downloaded. */
export const unsavedCopies = () => [...stored.values()].filter((copy) => !copy.isDownloaded);

/**
 * Deletes the copies for the erased `name`, and for each recipient that the ledger no longer has.
 * Returns all these names.
 */
export async function dropErasedCopies(name) {
  const names = new Set(name ? [name] : []);
  const samples = new Map([...stored.values()].map((copy) => [copy.record.mark.for, copy]));
  for (const [recipient, copy] of samples) if (!(await isTraceable(copy).catch(() => true))) names.add(recipient);
  for (const { key, record } of stored.values()) {
    if (!names.has(record.mark.for)) continue;
    stored.delete(key);
    // Otherwise the copy goes with this page's database.
    deleteCopy(key).catch(() => {});
  }
  return names;
}

export class Batch {
  /** @param {object} options the other fields of the form for `/api/v1/mark`. */
  constructor(files, recipients, options) {
    this.options = options;
    this.files = files;
    /** Returns the path of a file's copy. */
    this.pathOf = copyPaths(files);
    /** As with the command, a folder gives each recipient a directory, even for one image. */
    this.isSeveral = files.length > 1 || files.some(isFromFolder);
    /** The files of a folder that are marked copies themselves. `plan` moves them here. */
    this.skipped = [];
    /**
     * For each recipient, `slots` has a `{file, key}` for each readable image, and `copies` the
     * finished ones.
     */
    this.rows = recipients.map((recipient) => ({ recipient, slots: [], copies: [] }));
    /** `{file, rows, error}`: the copies of `file` for these `rows` failed with this error. */
    this.failures = [];
  }

  get total() {
    return this.files.length * this.rows.length;
  }

  get copies() {
    return this.rows.flatMap((row) => row.copies);
  }

  get failed() {
    return this.failures.reduce((sum, failure) => sum + failure.rows.length, 0);
  }

  /** True if another run may make further copies of the same files. */
  get canContinue() {
    return this.copies.length + this.failed < this.total || this.failures.some(({ error }) => !IMAGE_ERRORS.includes(error.code));
  }

  /** Takes out the images that are not among `files`. */
  keepFiles(files) {
    const kept = new Set(files);
    this.files = this.files.filter((file) => kept.has(file));
    this.skipped = this.skipped.filter((file) => kept.has(file));
    this.failures = this.failures.filter(({ file }) => kept.has(file));
    for (const row of this.rows) row.slots = row.slots.filter(({ file }) => kept.has(file));
    this.rows.forEach(updateCopies);
  }

  /** Takes out the recipients with these `names`, as records have them. */
  dropRecipients(names) {
    this.rows = this.rows.filter(({ recipient }) => !names.has(recipient.for));
    for (const failure of this.failures) failure.rows = failure.rows.filter((row) => this.rows.includes(row));
    this.failures = this.failures.filter(({ rows }) => rows.length);
  }

  /** Returns `{copies, failure, isSkipped}`: what has become of `file` so far. */
  progressOf(file) {
    const keys = this.rows.map((row) => row.slots.find((slot) => slot.file === file)?.key);
    const copies = keys.map((key) => stored.get(key)).filter(Boolean);
    return { copies, failure: this.failures.find((failure) => failure.file === file), isSkipped: this.skipped.includes(file) };
  }

  /**
   * Reads the images, and finds the copies that exist already. Calls `onFile` before each image.
   */
  async plan(signal, onFile) {
    const keys = await storedKeys();
    for (const key of stored.keys()) if (!keys.has(key)) stored.delete(key);
    for (const file of this.files) {
      signal.throwIfAborted();
      onFile(file);
      const digest = await fileDigest(file).catch((error) => this.addFailure(file, this.rows, error));
      if (!digest) continue;
      if (isFromFolder(file) && (await isMarkedCopy(digest, signal))) {
        this.skipped.push(file);
        this.files = this.files.filter((other) => other !== file);
        continue;
      }
      for (const row of this.rows) {
        // The key is a digest, because it outlives the page and must not reveal a name.
        // With the address, a namesake in a later list gets copies of their own.
        const { name, email } = row.recipient;
        const key = await sha256(new Blob([JSON.stringify([digest, fullPathOf(file), name, email, this.options])]));
        if (stored.has(key) && !(await isTraceable(stored.get(key), signal))) stored.delete(key);
        if (stored.has(key)) stored.get(key).original = this.pathOf(file);
        row.slots.push({ file, key });
        updateCopies(row);
      }
    }
  }

  /**
   * Makes the missing copies one by one. Goes image by image, because the node caches the image
   * that it marked last. Throws an error that no other copy could avoid.
   *
   * @param {{stop: AbortSignal, abort: AbortSignal}} signals `stop` lets the current copy finish.
   * @param {(file: File, recipient: object) => void} onCopy is called before each request.
   */
  async run({ stop, abort }, onCopy) {
    for (const file of this.files) {
      const slotIn = (row) => row.slots.find((slot) => slot.file === file);
      const waiting = this.rows.filter((row) => slotIn(row) && !stored.has(slotIn(row).key));
      while (waiting.length) {
        stop.throwIfAborted();
        const row = waiting.shift();
        // The recipient was erased meanwhile.
        if (!this.rows.includes(row)) continue;
        onCopy(file, row.recipient);
        try {
          await this.makeCopy(slotIn(row), row.recipient, abort);
        } catch (error) {
          if (stopsBatch(error)) throw error;
          this.addFailure(file, [row, ...(IMAGE_ERRORS.includes(error.code) ? waiting.splice(0) : [])], error);
        }
        updateCopies(row);
      }
    }
    // A file that was chosen twice has one copy for both slots.
    this.rows.forEach(updateCopies);
  }

  addFailure(file, rows, error) {
    const same = this.failures.find((failure) => failure.file === file && failure.error.message === error.message);
    if (same) same.rows.push(...rows);
    else this.failures.push({ file, rows: [...rows], error });
  }

  async makeCopy({ file, key }, recipient, signal) {
    const body = new FormData();
    body.set("file", file);
    const fields = { for: recipient.for, suffix: recipient.suffix, path: titleOf(file, this.files), ...this.options };
    for (const [name, value] of Object.entries(fields)) if (value) body.set(name, value);
    const send = (id) => requestJson("/api/v1/mark", { method: "POST", body, signal, headers: { "Idempotency-Key": id } });
    const response = await send(recordIdFor(key)).catch((error) => {
      // The node cannot repeat the earlier copy, for example because its record was erased.
      if (error.code === "idempotency_conflict") return send(renewRecordId(key));
      throw error;
    });
    const { image_b64, media_type, file_names, record, robustness } = response;
    const warnings = response.warnings.filter(({ code }) => code !== WRONG_CLOCK && code !== ONLY_LEDGER);
    const nodeWarnings = response.warnings.filter(({ code }) => code === WRONG_CLOCK);
    const blob = fromBase64(image_b64, media_type);
    await this.store(key, blob);
    stored.set(key, { key, original: this.pathOf(file), names: file_names, size: blob.size, record, isWeak: robustness !== "strong", warnings, nodeWarnings, isDownloaded: false });
  }

  /**
   * Stores a copy. If the storage is full, deletes the downloaded copies of earlier batches, and
   * tries again.
   */
  async store(key, blob) {
    try {
      await storeCopy(key, blob);
    } catch (error) {
      if (!error.isFull) throw error;
      const needed = new Set(this.copies);
      for (const copy of stored.values()) {
        if (needed.has(copy) || !copy.isDownloaded) continue;
        stored.delete(copy.key);
        await deleteCopy(copy.key);
      }
      await storeCopy(key, blob);
    }
  }
}

/**
 * Asks the ledger whether it still names the copy's recipient. It may be another one by now, or
 * have erased the name.
 */
async function isTraceable({ record }, signal) {
  try {
    const present = await requestJson(`/api/v1/records/${record.id}`, { signal });
    return present.stego_sha256 === record.stego_sha256 && present.mark?.for === record.mark.for;
  } catch (error) {
    if (error.code === "not_found") return false;
    throw error;
  }
}

/** Returns true if the ledger has a marked copy with this SHA-256. */
async function isMarkedCopy(digest, signal) {
  const { records } = await requestJson(`/api/v1/records?image=${digest}`, { signal });
  return records.some((record) => record.mark && record.stego_sha256 === digest);
}

function updateCopies(row) {
  row.copies = row.slots.map(({ key }) => stored.get(key)).filter(Boolean);
}
