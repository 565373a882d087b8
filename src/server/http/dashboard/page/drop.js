// A drop zone: a file input that also accepts files dropped or pasted on it. Every change of its
// files sends an `input` event to its form.

import { h, setText } from "./dom.js";
import { showImage } from "./image.js";
import { bytes, plural, shortList } from "./format.js";

/** A browser tells the type by the name. If that says nothing, the node looks at the content. */
const mayBeImage = (file) => /^(image\/|application\/(pdf|octet-stream)$|$)/.test(file.type);
/**
 * A folder also has sidecar files and caches, which have no type either. So there the name decides.
 */
const IMAGE_NAME = /\.(avif|bmp|gif|hei[cf]|jfif|jpe?g?|jxl|png|tiff?|webp)$/i;

/**
 * Returns the files in a dropped `FileSystemEntry` and in its subfolders, except for hidden ones.
 */
async function filesBelow(entry) {
  if (entry.isFile) return [await new Promise((resolve, reject) => entry.file(resolve, reject))];
  const reader = entry.createReader();
  const children = [];
  // Each call returns only a part of the entries.
  for (;;) {
    const part = await new Promise((resolve, reject) => reader.readEntries(resolve, reject));
    if (!part.length) break;
    children.push(...part.filter(({ name }) => !name.startsWith(".")));
  }
  children.sort((a, b) => a.name.localeCompare(b.name));
  return (await Promise.all(children.map(filesBelow))).flat();
}

export class DropZone {
  /**
   * @param {HTMLElement} zone a `.drop` with an `input[type=file]`, `.drop-title`, `.drop-name` and
   *   perhaps `img`. If the input has the attribute `multiple`, the zone takes several images and
   *   folders.
   */
  constructor(zone) {
    this.zone = zone;
    this.input = zone.querySelector("input");
    this.hint = zone.querySelector(".drop-name").textContent;
    /** The chosen files, without those that were skipped. */
    this.files = [];
    const remove = () => {
      this.set([]);
      this.input.focus();
    };
    const label = `Remove ${zone.querySelector(".drop-title").textContent.toLowerCase()}`;
    zone.append(h("button", { type: "button", class: "remove", "aria-label": label, click: remove }, "×"));
    this.input.addEventListener("input", () => this.read());
    zone.addEventListener("dragover", () => zone.classList.add("over"));
    for (const end of ["dragleave", "drop"]) zone.addEventListener(end, () => zone.classList.remove("over"));
    zone.addEventListener("drop", (event) => this.accept(event.dataTransfer));
    zone.addEventListener("paste", (event) => this.accept(event.clipboardData));
  }

  get file() {
    return this.files[0] ?? null;
  }

  /** Replaces the files, as if the user had chosen them. */
  set(files) {
    const transfer = new DataTransfer();
    for (const file of files) transfer.items.add(file);
    this.input.files = transfer.files;
    this.input.dispatchEvent(new Event("input", { bubbles: true }));
  }

  /** Takes the files and folders of a `DataTransfer`. */
  async accept(transfer) {
    const items = [...transfer.items].filter((item) => item.kind === "file");
    if (!items.length) return;
    const folders = items.map((item) => item.webkitGetAsEntry()).filter((entry) => entry?.isDirectory);
    const files = items.filter((item) => !item.webkitGetAsEntry()?.isDirectory).map((item) => item.getAsFile());
    if (!this.input.multiple && (folders.length || files.length > 1)) return this.empty("Drop one file here, not several or a folder");
    if (!folders.length) return this.set(files);
    this.empty("Reading the folder…");
    const emptied = this.files;
    const found = await Promise.all(folders.map(filesBelow)).then((lists) => lists.flat(), () => null);
    // The user has chosen other files meanwhile.
    if (this.files !== emptied) return;
    if (!found) return this.empty("This browser cannot read the folder, so choose its files");
    const isImage = (file) => file.type.startsWith("image/") || IMAGE_NAME.test(file.name);
    const images = [...files.filter(mayBeImage), ...found.filter(isImage)];
    if (!images.length) return this.empty("The folder has no images");
    this.set(images);
    this.describe([...files, ...found].filter((file) => !images.includes(file)));
  }

  empty(reason) {
    this.set([]);
    setText(this.zone.querySelector(".drop-name"), reason);
  }

  read() {
    const chosen = [...this.input.files];
    this.files = this.input.multiple ? chosen.filter(mayBeImage) : chosen;
    this.zone.classList.toggle("filled", this.files.length > 0);
    this.describe(chosen.filter((file) => !this.files.includes(file)));
    const preview = this.zone.querySelector("img");
    if (!preview) return;
    preview.hidden = true;
    showImage(preview, this.file, (isShown) => (preview.hidden = !isShown));
  }

  describe(skipped) {
    const { files } = this;
    const size = files.reduce((sum, file) => sum + file.size, 0);
    const chosen = files.length ? `${files.length > 1 ? plural(files.length, "file") : files[0].name}, ${bytes(size)}` : this.hint;
    const names = shortList(skipped.map((file) => file.name));
    setText(this.zone.querySelector(".drop-name"), skipped.length ? `${chosen}. Skipped ${names}: not an image` : chosen);
  }
}
