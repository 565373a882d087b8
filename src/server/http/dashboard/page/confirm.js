// Asks the user to confirm an action, such as a fault or a leadership transfer.

import { byId } from "./dom.js";

/**
 * @param {{title, text, action, options: [value, text][]}} prompt `options` are durations to choose
 *   from.
 * @returns {Promise<string|null>} null if the user cancels; else the chosen value, or "" if there
 *   were no options.
 */
export function confirm({ title, text, action, options }) {
  const dialog = byId("confirm-dialog");
  const select = byId("confirm-select");
  byId("confirm-title").textContent = title;
  byId("confirm-text").textContent = text;
  byId("confirm-yes").textContent = action;
  select.parentElement.hidden = !options.length;
  select.replaceChildren(...options.map(([value, name]) => new Option(name, value)));
  dialog.returnValue = "";
  dialog.showModal();
  return new Promise((resolve) => {
    dialog.addEventListener("close", () => resolve(dialog.returnValue === "yes" ? select.value : null), { once: true });
  });
}
