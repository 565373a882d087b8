// Shows whether a single node has copies that its last backup lacks. Start at `showBackupState`.

import { requestJson } from "./api.js";
import { byId, setClass, setText } from "./dom.js";
import { plural } from "./format.js";
import { currentView, onShown } from "./router.js";
import { on, senderOf, state } from "./state.js";

const VIEWS = ["mark", "records"];
const RISK = "If this node’s disk is lost, only the copies in a backup can be traced.";
const UNKNOWN = { text: `The node did not say whether a backup has all copies. ${RISK}`, isWarning: true };

/** Counts the requests, so that a late response is dropped. */
let generation = 0;

function describe({ exists, newer_copies, has_erased_name }) {
  if (has_erased_name) {
    const copies = newer_copies ? `, and lacks ${plural(newer_copies, "copy", "copies")}` : "";
    return { text: `A new backup is due: the last one still has a name that you have erased${copies}. Delete it once you have a new one.`, isWarning: true };
  }
  if (!newer_copies) return { text: exists ? "No copy was made since the last backup." : "No copy was made yet." };
  const made = `${plural(newer_copies, "copy was", "copies were")} made`;
  return { text: `${made}${exists ? " since the last backup" : ", and this node knows of no backup"}. ${RISK}`, isWarning: true };
}

/** Asks a single node what its last backup lacks. Never prompts for a token, and does not throw. */
export async function showBackupState() {
  generation += 1;
  const current = generation;
  const mayAsk = state.status?.nodes.length === 1 && !state.status.temporary && state.visitor === null && state.tokenAdvice === null;
  const { text, isWarning } = mayAsk ? await requestJson("/api/last-backup").then(describe, () => UNKNOWN) : { text: "" };
  if (current !== generation) return;
  for (const element of document.querySelectorAll(".backup-state")) setText(element, text);
  setClass(byId("backup-state"), `backup-state${isWarning ? " message warn" : ""}`);
  byId("mark-backup").hidden = !isWarning;
}

export function startBackupState() {
  for (const view of VIEWS) onShown(view, showBackupState);
  // The user may have made a backup in another window.
  addEventListener("focus", showBackupState);
  let known = null;
  on("status", () => {
    const records = senderOf(state.status)?.records;
    if (records !== known && VIEWS.includes(currentView())) showBackupState();
    known = records;
  });
}
