// Asks the user to confirm an action, such as a fault or a leadership transfer.

import { byId } from "./dom.js";

/**
 * @param {{title, text, action, choice?: {label, options: [value, text][]}}} prompt
 * @returns {Promise<string|null>} null if the user cancels; else the choice, or "" if there was none.
 */
export function confirm({ title, text, action, choice }) {
  const dialog = byId("confirm-dialog");
  byId("confirm-title").textContent = title;
  byId("confirm-text").textContent = text;
  byId("confirm-yes").textContent = action;
  const [field, select] = [byId("confirm-choice"), byId("confirm-select")];
  field.hidden = !choice;
  if (choice) {
    byId("confirm-choice-label").textContent = choice.label;
    select.replaceChildren(...choice.options.map(([value, name]) => new Option(name, value)));
  }
  dialog.returnValue = "";
  dialog.showModal();
  return new Promise((resolve) => {
    dialog.addEventListener("close", () => resolve(dialog.returnValue === "yes" ? (choice ? select.value : "") : null), { once: true });
  });
}

export function startConfirm() {
  byId("confirm-no").addEventListener("click", () => byId("confirm-dialog").close("no"));
}
