// Erases a recipient's name. The node decides whom a name means, and what goes with it. It says so in
// a preview, which the user confirms. Start at `propose`.

import { postAsAdmin, requestJson } from "./api.js";
import { confirm } from "./confirm.js";
import { byId, errorNote, h, note } from "./dom.js";
import { list, plural } from "./format.js";
import { Outcome, resultHead } from "./outcome.js";
import { imageName, recipient, recordLine } from "./record.js";

const ACTION = "erase the name";
const REMAINS = "Earlier backups, and the manifests and reports that you have saved, keep the name. So may the list of originals that version 0.7.0 has left on a machine that marked images. Save a new backup, and delete the old ones.";

/** A preview has its own place, so that a cancelled one leaves the last erasure's warnings. */
const previewing = new Outcome(byId("erasure-preview"));
const outcome = new Outcome(byId("erasure-outcome"));
const listeners = [];
let isErasing = false;

/** Calls `listener` after each attempt to erase a name. It gets the name if the node has responded. */
export const onErased = (listener) => listeners.push(listener);

/**
 * `name` is a record's recipient, so it never means a namesake. The request gets no signal, because
 * the node finishes an erasure anyway.
 */
const forget = (name, preview) => postAsAdmin(ACTION, "/admin/forget", { for: name, exact: true, preview });

/** Returns a button that erases the recipient of `record`, or null if it has none. */
export function eraseButton({ mark }) {
  if (!mark?.for) return null;
  const props = { type: "button", class: "link erase unless-temporary", "aria-label": `Erase the name ${mark.for}`, click: () => propose(mark.for) };
  return Object.assign(h("button", props, "Erase the name…"), { disabled: isErasing });
}

function setErasing(value) {
  isErasing = value;
  for (const button of document.querySelectorAll("button.erase")) button.disabled = value;
}

const extent = ({ recipients, titles }) => `${plural(recipients, "copy", "copies")}${titles ? `, and ${plural(titles, "image title")} with the name` : ""}`;

function propose(name) {
  previewing.run(ACTION, async ({ progress, show }) => {
    progress("Looking for the name…");
    const preview = await forget(name, true);
    show();
    const titles = preview.titles ? " Such a title is also erased on the copies of other people." : "";
    const now = preview.recipients || preview.titles ? `At present, this concerns ${extent(preview)}.${titles}` : "No record has this name at present, but each node is asked to confirm that its disk does not have it either.";
    const text = `${now} The name is also erased from copies that are made before you confirm. The records stay, but Trace will no longer name ${name} for a leak. This cannot be undone.`;
    if ((await confirm({ title: `Erase ${name}?`, text, action: "Erase the name", options: [] })) !== null) outcome.run(ACTION, (attempt) => erase(name, attempt));
  });
}

async function erase(name, { signal, progress, show }) {
  progress("Erasing the name from the ledger and from the disks…");
  const again = h("button", { type: "button", click: () => propose(name) }, "Try again");
  let response;
  setErasing(true);
  try {
    response = await forget(name, false);
  } catch (error) {
    // The list may have no row with the name any more.
    return show(resultHead("The erasure is not confirmed", again), errorNote(ACTION, error));
  } finally {
    setErasing(false);
    for (const listener of listeners) listener(response && name);
  }
  const { complete, unconfirmed, ids_with_name, more_similar } = response;
  const members = Object.entries(unconfirmed).map(([node, reason]) => note("bad", `${node} may still have the name: it ${reason}.`));
  // An id is of use without its record, so a failed read does not hide the result.
  const similar = await Promise.all(response.similar.map((id) => requestJson(`/api/v1/records/${encodeURIComponent(id)}`, { signal }).then((record) => similarItem(record, response.similar_recipients.includes(id)), () => h("li", {}, id))));
  show(
    resultHead(complete ? "The name is erased" : "The name may remain in some places", members.length ? again : null),
    response.recipients || response.titles ? h("p", {}, `Erased ${name} from ${extent(response)}.`) : null,
    ...members,
    ids_with_name.length ? note("bad", `The name remains in record ids, which cannot be erased: ${list(ids_with_name)}.`) : null,
    similar.length ? note("warn", `The ledger keeps a similar recipient or title. Here is one record for each spelling${more_similar ? ", but there are more spellings: search for the name to see all" : ""}. If a recipient is the same person, erase that name too.`) : null,
    similar.length ? h("ul", { class: "copies" }, ...similar) : null,
    h("p", { class: "quiet note" }, REMAINS),
  );
}

/** A record with only a similar title gets no button, because that would erase somebody else. */
const similarItem = (record, isRecipient) => h("li", {}, recordLine(recipient(record), imageName(record), record), isRecipient ? eraseButton(record) : null);
