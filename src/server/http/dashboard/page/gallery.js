// Shows a thumbnail of each image that the user has chosen for marking, with its progress and its
// warnings. Start at `Gallery.setFiles`.
//
// A photo takes 50 MB when it is decoded. So only the tiles in view get a thumbnail, one at a time.

import { warningText } from "./api.js";
import { h, prose, setClass, setText } from "./dom.js";
import { labels } from "./files.js";
import { showBlob } from "./image.js";
import { number, plural, sentence } from "./format.js";

/** Twice the width of a tile, for sharp screens. */
const THUMBNAIL_WIDTH = 240;

/** Returns a small JPEG or PNG of `file`. Throws if the browser cannot decode it. */
async function thumbnail(file) {
  const bitmap = await createImageBitmap(file, { resizeWidth: THUMBNAIL_WIDTH, resizeQuality: "medium" });
  const canvas = new OffscreenCanvas(bitmap.width, bitmap.height);
  // A transfer of the bitmap would lose the photo's orientation.
  canvas.getContext("2d").drawImage(bitmap, 0, 0);
  bitmap.close();
  return canvas.convertToBlob({ type: file.type === "image/jpeg" ? "image/jpeg" : "image/png" });
}

/** Returns the colour and the words for what has become of an image. */
function describe({ copies, failure, isSkipped }, recipientCount) {
  if (isSkipped) return { tone: "", text: "skipped: a marked copy" };
  if (failure) return { tone: "bad", text: "failed" };
  if (copies.length < recipientCount) return { tone: "", text: `${number(copies.length)} of ${plural(recipientCount, "copy", "copies")}` };
  if (copies.some((copy) => copy.isWeak)) return { tone: "warn", text: "weak watermark" };
  return { tone: copies.some((copy) => copy.warnings.length) ? "warn" : "good", text: "marked" };
}

export class Gallery {
  /**
   * @param {HTMLElement} element has a `ul`, and scrolls.
   * @param {(file: File) => void} onRemove is called when the user removes a file.
   */
  constructor(element, onRemove) {
    this.element = element;
    this.onRemove = onRemove;
    /** `{item, image, name, remove, state, notes}` for each file. */
    this.tiles = new Map();
    /** The files whose tiles are in view, and lack a thumbnail. */
    this.wanted = new Set();
    this.isDrawing = false;
    this.filesByItem = new WeakMap();
    this.observer = new IntersectionObserver((entries) => this.onVisibility(entries), { root: element, rootMargin: "100px" });
  }

  /** Shows `files`, without any progress. Keeps the thumbnails of those that it shows already. */
  setFiles(files) {
    const kept = new Set(files);
    for (const [file, { item, image }] of this.tiles) {
      if (kept.has(file)) continue;
      this.observer.unobserve(item);
      showBlob(image, null);
      this.wanted.delete(file);
      this.tiles.delete(file);
    }
    this.tiles = new Map(files.map((file) => [file, this.tiles.get(file) ?? this.makeTile(file)]));
    const pathOf = labels(files);
    for (const [file, { name, remove }] of this.tiles) {
      name.title = pathOf(file);
      setText(name, name.title);
      remove.setAttribute("aria-label", `Remove ${name.title}`);
    }
    this.element.firstChild.replaceChildren(...[...this.tiles.values()].map(({ item }) => item));
    this.element.hidden = !files.length;
    this.clearProgress();
  }

  clearProgress() {
    for (const { state, notes } of this.tiles.values()) {
      setText(state, "");
      setText(notes, "");
    }
  }

  /** Shows how far `batch` has come with `file`. */
  showProgress(file, batch) {
    const { state, notes } = this.tiles.get(file);
    const progress = batch.progressOf(file);
    const { tone, text } = describe(progress, batch.rows.length);
    setClass(state, `pill ${tone}`);
    setText(state, text);
    const texts = new Set(progress.copies.flatMap((copy) => copy.warnings.map(warningText)));
    if (progress.failure) texts.add(sentence(progress.failure.error.message));
    notes.title = [...texts].join(" ");
    notes.replaceChildren(...prose(notes.title));
  }

  makeTile(file) {
    const image = h("img", { alt: "" });
    const state = h("span", { class: "pill" });
    const notes = h("small");
    const name = h("span", { class: "name" });
    const click = () => {
      this.onRemove(file);
      this.element.focus({ preventScroll: true });
    };
    const remove = h("button", { type: "button", class: "remove", click }, "×");
    const item = h("li", {}, h("div", { class: "frame" }, image), remove, name, state, notes);
    this.filesByItem.set(item, file);
    this.observer.observe(item);
    return { item, image, name, remove, state, notes };
  }

  onVisibility(entries) {
    for (const { target, isIntersecting } of entries) {
      const file = this.filesByItem.get(target);
      if (isIntersecting && this.tiles.has(file)) this.wanted.add(file);
      else this.wanted.delete(file);
    }
    if (!this.isDrawing) this.drawWanted();
  }

  async drawWanted() {
    this.isDrawing = true;
    // This loop also gets the files that are added meanwhile.
    for (const file of this.wanted) {
      const { item, image } = this.tiles.get(file);
      this.wanted.delete(file);
      this.observer.unobserve(item);
      const blob = await thumbnail(file).catch(() => null);
      if (!blob) image.replaceWith(h("small", {}, "no preview"));
      else if (item.isConnected) showBlob(image, blob);
    }
    this.isDrawing = false;
  }
}
