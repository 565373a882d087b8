// A drop zone: a file input that also accepts files dropped or pasted on it.

import { setText } from "./dom.js";
import { IMAGE_TYPES, showBlob } from "./image.js";
import { bytes } from "./format.js";

/**
 * @param {HTMLElement} zone a `label.drop` with an `input[type=file]`, `.drop-name` and perhaps `img`.
 * @param {(file: File|null) => void} changed
 */
export function dropZone(zone, changed) {
  const input = zone.querySelector("input");
  const name = zone.querySelector(".drop-name");
  const preview = zone.querySelector("img");
  const empty = name.textContent;

  const show = () => {
    const file = input.files[0] ?? null;
    setText(name, file ? `${file.name}, ${bytes(file.size)}` : empty);
    zone.classList.toggle("filled", file !== null);
    if (preview) {
      const shown = file !== null && IMAGE_TYPES.includes(file.type);
      showBlob(preview, shown ? file : null);
      preview.hidden = !shown;
    }
    changed(file);
  };
  // Sends the same events as a browser does when the user chooses a file, so that the form notices
  // dropped and pasted files too.
  const accept = ({ files, items }) => {
    if (!files.length) return;
    const isDirectory = [...items].some((item) => item.webkitGetAsEntry()?.isDirectory);
    const transfer = new DataTransfer();
    if (files.length === 1 && !isDirectory) transfer.items.add(files[0]);
    input.files = transfer.files;
    for (const kind of ["input", "change"]) input.dispatchEvent(new Event(kind, { bubbles: true }));
    if (!input.files.length) setText(name, "Drop one file here, not several or a directory");
  };

  input.addEventListener("change", show);
  zone.addEventListener("dragover", (event) => {
    event.preventDefault();
    zone.classList.add("over");
  });
  for (const end of ["dragleave", "drop"]) zone.addEventListener(end, () => zone.classList.remove("over"));
  zone.addEventListener("drop", (event) => {
    event.preventDefault();
    accept(event.dataTransfer);
  });
  zone.addEventListener("paste", (event) => accept(event.clipboardData));

  return {
    get file() {
      return input.files[0] ?? null;
    },
    clear() {
      input.value = "";
      show();
    },
  };
}

/**
 * Ignores files that are dropped outside of a drop zone. The browser would otherwise open them
 * instead of this page.
 */
export function guardDrops() {
  for (const kind of ["dragover", "drop"]) addEventListener(kind, (event) => event.preventDefault());
}

/** Connects the buttons that show or hide a passphrase. */
export function revealButtons() {
  for (const button of document.querySelectorAll("button.reveal")) {
    const input = button.parentElement.querySelector("input");
    button.addEventListener("click", () => {
      const show = input.type === "password";
      input.type = show ? "text" : "password";
      button.setAttribute("aria-pressed", String(show));
      button.textContent = show ? "Hide" : "Show";
    });
  }
}
