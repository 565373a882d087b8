// A drop zone: a file input that also accepts files dropped or pasted on it. Every change of its
// files sends an `input` event to its form.

import { h, setText } from "./dom.js";
import { filesBelow, hasImageName, isImage, skipReason } from "./files.js";
import { showImage } from "./image.js";
import { bytes, plural, shortList } from "./format.js";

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
    // A `CustomEvent` comes from `announce`, and any other one from the file dialog.
    this.input.addEventListener("input", (event) => event instanceof CustomEvent || this.take([...this.input.files]));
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
    this.take(files);
    this.announce();
  }

  announce() {
    this.input.dispatchEvent(new CustomEvent("input", { bubbles: true }));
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
    const found = await Promise.all(folders.map((folder) => filesBelow(folder))).then((lists) => lists.flat(), () => null);
    // The user has chosen other files meanwhile.
    if (this.files !== emptied) return;
    if (!found) return this.empty("This browser cannot read the folder, so choose its files");
    if (!files.length && !found.length) return this.empty("The folder is empty");
    this.set([...files, ...found]);
  }

  empty(reason) {
    this.set([]);
    setText(this.zone.querySelector(".drop-name"), reason);
  }

  /**
   * Keeps the `chosen` files, or only the images if the zone takes several. An image with an unusual
   * name is added a moment later, because its content must be read.
   */
  async take(chosen) {
    this.show(this.input.multiple ? chosen.filter(hasImageName) : chosen, chosen);
    const byName = this.files;
    if (byName.length === chosen.length) return;
    const areImages = await Promise.all(chosen.map(isImage));
    const images = chosen.filter((_, index) => areImages[index]);
    // The user may have chosen other files meanwhile.
    if (this.files !== byName || images.length === byName.length) return;
    this.show(images, chosen);
    this.announce();
  }

  show(files, chosen) {
    this.files = files;
    this.zone.classList.toggle("filled", files.length > 0);
    const kept = new Set(files);
    this.describe(chosen.filter((file) => !kept.has(file)));
    const preview = this.zone.querySelector("img");
    if (!preview) return;
    preview.hidden = true;
    showImage(preview, this.file, (isShown) => (preview.hidden = !isShown));
  }

  describe(skipped) {
    const { files } = this;
    const size = files.reduce((sum, file) => sum + file.size, 0);
    const chosen = files.length ? `${files.length > 1 ? plural(files.length, "file") : files[0].name}, ${bytes(size)}` : this.hint;
    // Nobody misses a hidden file, such as `.DS_Store`.
    const visible = skipped.filter((file) => !file.name.startsWith("."));
    const sentence = (reason) => `Skipped ${shortList(visible.filter((file) => skipReason(file) === reason).map((file) => file.name))}: ${reason}`;
    setText(this.zone.querySelector(".drop-name"), [chosen, ...[...new Set(visible.map(skipReason))].map(sentence)].join(". "));
  }
}
