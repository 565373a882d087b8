// A drop zone: a file input that also accepts files dropped or pasted on it. Every change of its
// files sends an `input` event to its form. Start at `DropZone.add`.

import { h, setText } from "./dom.js";
import { filesBelow, isSameFile, skipReasons } from "./files.js";
import { showImage } from "./image.js";
import { state } from "./state.js";
import { bytes, plural, shortList } from "./format.js";

export class DropZone {
  /**
   * @param {HTMLElement} zone a `.drop` with an `input[type=file]`, `.drop-title`, `.drop-name` and
   *   perhaps `img`. If the input has the attribute `multiple`, the zone collects images, also from
   *   folders.
   * @param {(skipped: Map<File, string>, hasImages: boolean) => void} divert gets the files that are
   *   no images, each with the reason. It deletes those that another field takes.
   */
  constructor(zone, divert = () => {}) {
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
    /** Resolves once all that the user has chosen is read and checked. */
    this.settled = Promise.resolve();
    /** True if the node has not seen some of the files, because the page lacked its token. */
    this.isUnchecked = false;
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
  accept(transfer) {
    const items = [...transfer.items].filter((item) => item.kind === "file");
    if (!items.length) return;
    const folders = items.map((item) => item.webkitGetAsEntry()).filter((entry) => entry?.isDirectory);
    const files = items.filter((item) => !item.webkitGetAsEntry()?.isDirectory).map((item) => item.getAsFile());
    if (!this.input.multiple && (folders.length || files.length > 1)) return this.describe(["Drop one file here, not several or a folder"]);
    this.add(files, folders);
  }

  /** Takes the `chosen` files, and those in `folders`. */
  add(chosen, folders = []) {
    if (!this.input.multiple) return this.set(chosen);
    if (folders.length) this.describe(["Reading the folder…"]);
    this.settled = this.settled.then(async () => {
      const found = await Promise.all(folders.map(filesBelow)).catch(() => null);
      if (!found) return this.describe(["This browser cannot read the folder, so choose its files"]);
      const files = [...chosen, ...found.flat()];
      if (folders.length && !files.length) return this.describe(["The folder is empty"]);
      // A prompt for the token would interrupt the user.
      const isKnown = state.tokenAdvice === null;
      this.isUnchecked ||= !isKnown;
      try {
        this.addImages(files, isKnown ? await skipReasons(files) : []);
      } catch (error) {
        this.set(this.files, [`Could not check the files: ${error.message}`]);
      }
    });
  }

  /** Waits until the zone has only images. Throws if the node cannot check them. */
  async check() {
    await this.settled;
    if (!this.isUnchecked) return;
    const { files } = this;
    const reasons = await skipReasons(files);
    [this.files, this.isUnchecked] = [[], false];
    this.addImages(files, reasons);
  }

  /** Adds those of `files` for which the node has no reason to skip them. */
  addImages(files, reasons) {
    const images = files.filter((_, index) => !reasons[index]);
    const skipped = new Map(files.map((file, index) => [file, reasons[index]]).filter(([, reason]) => reason));
    this.divert(skipped, images.length > 0);
    const remark = (reason) => `Skipped ${shortList([...skipped.keys()].filter((file) => skipped.get(file) === reason).map((file) => file.name))}: ${reason}`;
    const kept = this.isUsed ? [] : this.files.filter((file) => !images.some((image) => isSameFile(file, image)));
    this.set(images.length ? [...kept, ...images] : this.files, [...new Set(skipped.values())].map(remark));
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
