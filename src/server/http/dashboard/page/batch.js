// Fetches a watermarked copy of each image for each recipient, as the node has planned, unless this
// page has that copy already. This module does not use the document. Start at `Batch.run`.

import { newId, requestJson } from "./api.js";
import { askAboutBatch, fullPathOf, labels } from "./files.js";
import { fromBase64 } from "./image.js";
import { sha256 } from "./sha256.js";
import { StorageError, deleteCopy, storeCopy, storedKeys } from "./storage.js";

/** Errors that would repeat for the image's other recipients. */
const IMAGE_ERRORS = ["not_an_image", "too_large", "image_too_small", "cannot_mark", "unreadable"];

/** This warning comes with a copy, but is about the node, and not about the image. */
const WRONG_CLOCK = "wrong_clock";

/** Returns true if no other copy can succeed after `error`. */
const stopsBatch = (error) => error.name === "AbortError" || error instanceof StorageError || error.isTransient;

/**
 * All copies that this page has stored, by their `key`, as `{key, original, size, record, existed,
 * isWeak, warnings, nodeWarnings, isDownloaded}`. `original` is the label of the marked file.
 */
const stored = new Map();

/** The id of each request that has had no response yet, by the `key` of its copy. */
const pendingIds = new Map();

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
    /** Returns the label of a file. */
    this.pathOf = labels(files);
    /** The node's plan, once `plan` has it. */
    this.layout = null;
    /** The files of a folder that are marked copies themselves. `plan` moves them here. */
    this.skipped = [];
    /**
     * For each recipient, `slots` has a `{file, key, title, planned, copy}` for each readable
     * image, and `copies` the finished ones.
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
   * Gets the node's plan, and finds the copies that this page has already. Calls `onFile` before
   * each image.
   */
  async plan(signal, onFile) {
    const keys = await storedKeys();
    for (const key of stored.keys()) if (!keys.has(key)) stored.delete(key);
    const images = [];
    for (const file of this.files) {
      signal.throwIfAborted();
      onFile(file);
      images.push({ path: fullPathOf(file), facts: await this.inspect(file, signal) });
    }
    const { files, rows } = this;
    this.layout = await askAboutBatch("plan", { images, recipients: rows.map((row) => row.recipient) }, signal);
    this.skipped = files.filter((_, index) => this.layout.images[index].is_skipped);
    this.files = files.filter((file) => !this.skipped.includes(file));
    for (const [index, { title, copies }] of this.layout.images.entries()) {
      for (const [number, planned] of copies.entries()) {
        const [file, row] = [files[index], rows[number]];
        // The key is a digest, because it outlives the page and must not reveal a name.
        const key = await sha256(new Blob([JSON.stringify([images[index].facts.sha256, row.recipient.for, this.options])]));
        if (stored.has(key) && !(await isTraceable(stored.get(key), signal))) stored.delete(key);
        if (stored.has(key)) stored.get(key).original = this.pathOf(file);
        row.slots.push({ file, key, title, planned });
        updateCopies(row);
      }
    }
  }

  /** Returns what the plan needs to know about `file`, or null if it cannot be marked. */
  async inspect(file, signal) {
    try {
      return await requestJson("/api/delivery/image", { method: "POST", body: formOf({ ...this.options, title: "", file }), signal });
    } catch (error) {
      if (!IMAGE_ERRORS.includes(error.code)) throw error;
      this.addFailure(file, this.rows, error);
      return null;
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

  async makeCopy({ file, key, title }, recipient, signal) {
    const body = formOf({ file, for: recipient.for, ...this.options, title: this.options.title || title });
    const send = (id) => {
      pendingIds.set(key, id);
      return requestJson("/api/v1/mark", { method: "POST", body, signal, headers: { "Idempotency-Key": id, "X-Existing-Copy": "true" } });
    };
    const response = await send(pendingIds.get(key) ?? newId()).catch((error) => {
      // The node cannot repeat the earlier attempt, for example because its record was erased.
      if (error.code === "idempotency_conflict") return send(newId());
      throw error;
    });
    const { image_b64, media_type, record, existed, robustness } = response;
    const warnings = response.warnings.filter(({ code }) => code !== WRONG_CLOCK);
    const nodeWarnings = response.warnings.filter(({ code }) => code === WRONG_CLOCK);
    const blob = fromBase64(image_b64, media_type);
    await this.store(key, blob);
    pendingIds.delete(key);
    stored.set(key, { key, original: this.pathOf(file), size: blob.size, record, existed, isWeak: robustness !== "strong", warnings, nodeWarnings, isDownloaded: false });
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

/** Returns a form with those of `fields` that are not empty. */
function formOf(fields) {
  const form = new FormData();
  for (const [name, value] of Object.entries(fields)) if (value) form.set(name, value);
  return form;
}

function updateCopies(row) {
  for (const slot of row.slots) slot.copy = stored.get(slot.key);
  row.copies = row.slots.map(({ copy }) => copy).filter(Boolean);
}
