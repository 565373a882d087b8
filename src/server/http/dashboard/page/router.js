// Shows the view that the URL names after `#`. So people can link to a view, and the browser's Back
// button works.

import { byId, setAttr } from "./dom.js";
import { on, state } from "./state.js";

const VIEWS = ["cluster", "embed", "extract", "mark", "trace", "load", "records"];
const shownListeners = new Map(VIEWS.map((view) => [view, []]));

/** Calls `listener` whenever `view` is shown, and by `refreshView`. */
export const onShown = (view, listener) => shownListeners.get(view).push(listener);

/** The view for an address that names none. Null until the first status has arrived. */
let firstView = null;

const namedView = () => VIEWS.find((view) => view === location.hash.replace(/^#\/?/, "").split("?")[0]);

export const currentView = () => namedView() ?? firstView ?? "cluster";

/** Chooses the first view. A single node has little to show about its cluster. */
function chooseFirstView() {
  if (firstView) return;
  if (state.status.nodes.length > 1) firstView = "cluster";
  else firstView = state.visitor ? "embed" : "mark";
  if (namedView()) return;
  history.replaceState(null, "", `#/${firstView}`);
  show(false);
}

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
  on("status", chooseFirstView);
  addEventListener("hashchange", () => show(true));
  // Without this, the link to `#main` would change the URL, and so the view.
  document.querySelector(".skip").addEventListener("click", (event) => {
    event.preventDefault();
    byId("main").focus();
  });
  show(false);
}
