// A drop zone: a file input that also accepts files dropped or pasted on it. Every change of its
// files sends an `input` event to its form. Start at `DropZone.add`.

import { h, setText } from "./dom.js";
import { filesBelow, isImage, isSameFile, skipReason } from "./files.js";
import { showImage } from "./image.js";
import { bytes, plural, shortList } from "./format.js";

export class DropZone {
  /**
   * @param {HTMLElement} zone a `.drop` with an `input[type=file]`, `.drop-title`, `.drop-name` and
   *   perhaps `img`. If the input has the attribute `multiple`, the zone collects images, also from
   *   folders.
   * @param {(others: File[], hasImages: boolean) => File[]} divert gets the files that are no
   *   images, and returns those that no other field takes.
   */
  constructor(zone, divert = (files) => files) {
    this.zone = zone;
    this.divert = divert;
    this.input = zone.querySelector("input");
    this.hint = zone.querySelector(".drop-name").textContent;
    /** The chosen files, without those that were skipped. */
    this.files = [];
    /** Sentences on what the last choice has left out. */
    this.remarks = [];
    /** True if the files have served their purpose, so that the next ones replace them. */
    this.isUsed = false;
    /** The number of dropped folders that are still being read. */
    this.reading = 0;
    const remove = () => {
      this.set([]);
      this.input.focus();
    };
    const label = `Remove ${zone.querySelector(".drop-title").textContent.toLowerCase()}`;
    zone.append(h("button", { type: "button", class: "remove", "aria-label": label, click: remove }, "×"));
    this.input.addEventListener("input", (event) => {
      // A `CustomEvent` comes from `set`, and any other one from the file dialog.
      if (event instanceof CustomEvent) return;
      event.stopImmediatePropagation();
      this.add([...this.input.files]);
    });
    zone.addEventListener("dragover", () => zone.classList.add("over"));
    for (const end of ["dragleave", "drop"]) zone.addEventListener(end, () => zone.classList.remove("over"));
    zone.addEventListener("drop", (event) => this.accept(event.dataTransfer));
    zone.addEventListener("paste", (event) => this.accept(event.clipboardData));
  }

  get file() {
    return this.files[0] ?? null;
  }

  /** Replaces the files. `remarks` are sentences on what was not taken. */
  set(files, remarks = []) {
    // The removal of some files begins no new batch.
    const present = new Set(this.files);
    this.isUsed &&= files.length > 0 && files.every((file) => present.has(file));
    this.files = files;
    // The dialog sends no event for the files that the input has already.
    const transfer = new DataTransfer();
    for (const file of files) transfer.items.add(file);
    this.input.files = transfer.files;
    this.zone.classList.toggle("filled", files.length > 0);
    this.describe(remarks);
    const preview = this.zone.querySelector("img");
    if (preview) {
      preview.hidden = true;
      showImage(preview, this.file, (isShown) => (preview.hidden = !isShown));
    }
    this.input.dispatchEvent(new CustomEvent("input", { bubbles: true }));
  }

  /** Takes the files and folders of a `DataTransfer`. */
  async accept(transfer) {
    const items = [...transfer.items].filter((item) => item.kind === "file");
    if (!items.length) return;
    const folders = items.map((item) => item.webkitGetAsEntry()).filter((entry) => entry?.isDirectory);
    const files = items.filter((item) => !item.webkitGetAsEntry()?.isDirectory).map((item) => item.getAsFile());
    if (!this.input.multiple && (folders.length || files.length > 1)) return this.describe(["Drop one file here, not several or a folder"]);
    if (!folders.length) return this.add(files);
    this.describe(["Reading the folder…"]);
    this.reading += 1;
    try {
      const found = (await Promise.all(folders.map((folder) => filesBelow(folder)))).flat();
      if (files.length || found.length) await this.add([...files, ...found]);
      else this.describe(["The folder is empty"]);
    } catch {
      this.describe(["This browser cannot read the folder, so choose its files"]);
    } finally {
      this.reading -= 1;
    }
  }

  /** Takes the `chosen` files. A zone for several images keeps the ones that it has. */
  async add(chosen) {
    if (!this.input.multiple) return this.set(chosen);
    const areImages = await Promise.all(chosen.map(isImage));
    const images = chosen.filter((_, index) => areImages[index]);
    // Nobody misses a hidden file, such as `.DS_Store`.
    const others = chosen.filter((file, index) => !areImages[index] && !file.name.startsWith("."));
    const skipped = this.divert(others, images.length > 0);
    const remark = (reason) => `Skipped ${shortList(skipped.filter((file) => skipReason(file) === reason).map((file) => file.name))}: ${reason}`;
    const kept = this.isUsed ? [] : this.files.filter((file) => !images.some((image) => isSameFile(file, image)));
    this.set(images.length ? [...kept, ...images] : this.files, [...new Set(skipped.map(skipReason))].map(remark));
  }

  /** Lets the next files replace the present ones. */
  markAsUsed() {
    this.isUsed = true;
    this.describe(this.remarks);
  }

  describe(remarks) {
    this.remarks = remarks;
    const { files } = this;
    const size = files.reduce((sum, file) => sum + file.size, 0);
    const chosen = files.length ? `${files.length > 1 ? plural(files.length, "file") : files[0].name}, ${bytes(size)}` : this.hint;
    setText(this.zone.querySelector(".drop-name"), [chosen, ...remarks, ...(this.isUsed ? ["Further images begin a new batch"] : [])].join(". "));
  }
}
