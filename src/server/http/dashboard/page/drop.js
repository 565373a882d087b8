// A drop zone: a file input that also accepts files dropped or pasted on it.

import { setText } from "./dom.js";
import { showImage } from "./image.js";
import { bytes, plural, shortList } from "./format.js";

/** A browser tells the type by the name. If that says nothing, the node looks at the content. */
const mayBeImage = (file) => /^(image\/|application\/(pdf|octet-stream)$|$)/.test(file.type);

/**
 * @param {HTMLElement} zone a `label.drop` with an `input[type=file]`, `.drop-name` and perhaps `img`.
 *   The zone takes several images if the input has the attribute `multiple`, and then skips other files.
 * @param {() => void} changed
 */
export function dropZone(zone, changed) {
  const input = zone.querySelector("input");
  const name = zone.querySelector(".drop-name");
  const preview = zone.querySelector("img");
  const empty = name.textContent;

  const usable = () => [...input.files].filter((file) => !input.multiple || mayBeImage(file));
  const show = () => {
    const files = usable();
    const size = files.reduce((sum, file) => sum + file.size, 0);
    const chosen = files.length ? `${files.length > 1 ? plural(files.length, "file") : files[0].name}, ${bytes(size)}` : empty;
    const skipped = [...input.files].filter((file) => !files.includes(file)).map((file) => file.name);
    setText(name, skipped.length ? `${chosen}. Skipped ${shortList(skipped)}: not an image` : chosen);
    zone.classList.toggle("filled", files.length > 0);
    if (preview) {
      preview.hidden = true;
      showImage(preview, files[0], (isShown) => (preview.hidden = !isShown));
    }
    changed();
  };
  // Sends the same events as a browser does when the user chooses a file, so that the form notices
  // dropped and pasted files too.
  const accept = ({ files, items }) => {
    if (!files.length) return;
    const isDirectory = [...items].some((item) => item.webkitGetAsEntry()?.isDirectory);
    const transfer = new DataTransfer();
    if ((input.multiple || files.length === 1) && !isDirectory) for (const file of files) transfer.items.add(file);
    input.files = transfer.files;
    for (const kind of ["input", "change"]) input.dispatchEvent(new Event(kind, { bubbles: true }));
    if (!input.files.length) setText(name, input.multiple ? "Drop the files here, not their directory" : "Drop one file here, not several or a directory");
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
    accept,
    get file() {
      return usable()[0] ?? null;
    },
    get files() {
      return usable();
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
