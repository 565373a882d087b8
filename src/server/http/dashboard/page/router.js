// Shows the view that the URL names after `#`. So people can link to a view, and the browser's Back
// button works.

import { byId, setAttr } from "./dom.js";

const VIEWS = ["cluster", "embed", "extract", "mark", "trace", "load", "records"];
const shownListeners = new Map(VIEWS.map((view) => [view, []]));

/** Calls `listener` whenever `view` is shown, and by `refreshView`. */
export const onShown = (view, listener) => shownListeners.get(view).push(listener);

export const currentView = () => {
  const name = location.hash.replace(/^#\/?/, "").split("?")[0];
  return VIEWS.includes(name) ? name : "cluster";
};

function show(focus) {
  const current = currentView();
  for (const view of VIEWS) {
    byId(`view-${view}`).hidden = view !== current;
    setAttr(document.querySelector(`nav a[href="#/${view}"]`), "aria-current", view === current ? "page" : null);
  }
  if (focus) {
    scrollTo(0, 0);
    byId(`view-${current}`).querySelector("h1, h2").focus({ preventScroll: true });
  }
  refreshView();
}

/** Lets the present view fetch its data again. */
export function refreshView() {
  for (const listener of shownListeners.get(currentView())) listener();
}

export function startRouter() {
  addEventListener("hashchange", () => show(true));
  // Without this, the link to `#main` would change the URL, and so the view.
  document.querySelector(".skip").addEventListener("click", (event) => {
    event.preventDefault();
    byId("main").focus();
  });
  show(false);
}
