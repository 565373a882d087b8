// The place where a form shows what came of it: its progress, its result or its error. It shows one
// of them at a time, so no result outlives its input. Start at `Outcome.run`.

import { errorNote, h, note } from "./dom.js";
import { isConnectionPrivate, state } from "./state.js";
import { isOwnNodeGone } from "./streams.js";

const TYPING_PAUSE_MS = 250;

/**
 * @typedef {object} Attempt
 * @property {AbortSignal} signal aborts when the outcome is cleared, even after the attempt has
 *   ended.
 * @property {(text: string) => void} progress says what the attempt is doing.
 * @property {(...content: (Node|null)[]) => void} show shows the result.
 *   Both functions throw if the outcome was cleared, so an outdated attempt can show nothing.
 */

export class Outcome {
  /**
   * @param {HTMLElement} element Its present content is shown whenever there is no outcome.
   * @param {object} options `form`: any change in it clears the outcome. `worksOnAnyNode`: attempts
   *   send nothing private, so they also run while the own node is gone.
   */
  constructor(element, { form = null, worksOnAnyNode = false } = {}) {
    this.element = element;
    this.placeholder = [...element.childNodes];
    this.worksOnAnyNode = worksOnAnyNode;
    this.controller = new AbortController();
    // Clear in the capture phase, because a view may begin a new attempt on the same event.
    form?.addEventListener("input", () => this.clear(), { capture: true });
  }

  /** Cancels the running attempt, and removes whatever is shown. */
  clear() {
    this.controller.abort();
    this.replace(this.placeholder);
  }

  /**
   * Replaces the earlier outcome with that of `work`. Does not throw.
   *
   * @param {string} action completes "Could not …", such as "embed the file".
   * @param {(attempt: Attempt) => Promise<void>} work
   * @param {boolean} [worksOnAnyNode] overrides the option of the constructor.
   */
  async run(action, work, worksOnAnyNode = this.worksOnAnyNode) {
    this.clear();
    // The page says elsewhere why nothing happens: in the verdict, or in place of the form.
    const isForbidden = state.visitor !== null && this.element.closest(".unless-visitor") !== null;
    const isExposed = !isConnectionPrivate() && this.element.closest(".if-private") !== null;
    if (isForbidden || isExposed || (isOwnNodeGone() && !worksOnAnyNode)) return;
    this.controller = new AbortController();
    const { signal } = this.controller;
    const show = (...content) => {
      signal.throwIfAborted();
      this.replace(content.filter(Boolean));
      const heading = this.element.querySelector("h2[tabindex]");
      heading?.focus();
      // On a phone, the result is below the form.
      if (heading?.getBoundingClientRect().top > innerHeight / 2) heading.scrollIntoView();
    };
    try {
      await work({ signal, show, progress: (text) => show(h("p", { class: "quiet", role: "status" }, text)) });
    } catch (error) {
      if (signal.aborted) return;
      // The user has cancelled a dialog.
      if (error.name === "AbortError") return this.clear();
      this.replace([errorNote(action, error)]);
      this.element.firstChild.scrollIntoView({ block: "nearest" });
    }
  }

  /** Says what the form lacks, and focuses the `input` for it. */
  reject(text, input) {
    this.clear();
    this.replace([note("bad", text)]);
    input.focus();
  }

  replace(content) {
    for (const holder of this.element.querySelectorAll("[src^='blob:'], [href^='blob:']")) {
      URL.revokeObjectURL(holder.getAttribute("src") ?? holder.getAttribute("href"));
    }
    this.element.replaceChildren(...content);
  }
}

/**
 * Returns the heading of a result, with its `actions`. The heading gets the focus when it is shown.
 */
export const resultHead = (title, ...actions) => h("div", { class: "card-head" }, h("h2", { tabindex: -1 }, title), h("div", { class: "actions" }, ...actions));

/** Calls `listener` instead of sending `form` to the server. */
export function onSubmit(form, listener) {
  form.addEventListener("submit", (event) => {
    event.preventDefault();
    listener();
  });
}

/**
 * Waits for a pause in the user's typing. Throws if a further key has aborted `signal` meanwhile.
 */
export async function typingPause(signal) {
  await new Promise((resolve) => setTimeout(resolve, TYPING_PAUSE_MS));
  signal.throwIfAborted();
}
