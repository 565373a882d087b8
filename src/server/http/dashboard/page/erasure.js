// Erases a recipient's name. The node decides whom a name means, and what goes with it. It says so in
// a preview, which the user confirms. Start at `propose`.

import { postAsAdmin, requestJson } from "./api.js";
import { confirm } from "./confirm.js";
import { byId, h, note } from "./dom.js";
import { list, plural } from "./format.js";
import { Outcome, resultHead } from "./outcome.js";
import { imageName, recipient, recordLine } from "./record.js";

const ACTION = "erase the name";
const REMAINS = "Earlier backups, and the manifests and reports that you have saved, keep the name. Save a new backup, and delete the old ones.";

const outcome = new Outcome(byId("erasure-outcome"));
const listeners = [];

/** Calls `listener` after each attempt to erase a name. */
export const onErased = (listener) => listeners.push(listener);

/** The request gets no signal, because the node finishes an erasure anyway. */
const forget = (name, preview) => postAsAdmin(ACTION, "/admin/forget", { for: name, preview });

const button = (label, name, click) => h("button", { type: "button", class: "link unless-temporary", "aria-label": `Erase the name ${name}`, click }, label);

/** Returns a button that erases the recipient of `record`, or null if it has none. */
export const eraseButton = ({ mark }) => (mark?.for ? button("Erase the name…", mark.for, () => propose(mark.for)) : null);

const extent = ({ recipients, titles }) => `${plural(recipients, "copy", "copies")}${titles ? `, and ${plural(titles, "image title")} with the name` : ""}`;

function propose(name) {
  outcome.run(ACTION, async (attempt) => {
    attempt.progress("Looking for the name…");
    const preview = await forget(name, true);
    if (preview.namesakes.length) return attempt.show(...choices(name, preview));
    attempt.show();
    const person = preview.for ?? name;
    const effect = `This concerns ${extent(preview)}. The records stay, but Trace will no longer name ${person} for a leak of these copies. This cannot be undone.`;
    const text = preview.recipients || preview.titles ? effect : "No record has this name any more. Each node is asked to confirm that its disk does not have it either.";
    if ((await confirm({ title: `Erase ${person}?`, text, action: "Erase the name", options: [] })) !== null) await erase(name, attempt);
  });
}

function choices(name, { namesakes }) {
  const choice = (text) => h("li", {}, button(text, text, () => propose(text)));
  const hint = h("p", {}, `${name} is the name of several people. Choose one. Empty brackets stand for the one without a mail address.`);
  return [resultHead("Nothing was erased"), hint, h("ul", { class: "copies" }, ...namesakes.map(choice))];
}

async function erase(name, { signal, progress, show }) {
  progress("Erasing the name from the ledger and from the disks…");
  const response = await forget(name, false).finally(() => listeners.forEach((listener) => listener()));
  if (response.namesakes.length) return show(...choices(name, response));
  const { complete, unconfirmed, ids_with_name } = response;
  const members = Object.entries(unconfirmed).map(([node, reason]) => note("bad", `${node} may still have the name: it ${reason}.`));
  const again = h("button", { type: "button", click: () => propose(name) }, "Try again");
  // An id is of use without its record, so a failed read does not hide the result.
  const similar = await Promise.all(response.similar.map((id) => requestJson(`/api/v1/records/${encodeURIComponent(id)}`, { signal }).then(similarItem, () => h("li", {}, id))));
  show(
    resultHead(complete ? "The name is erased" : "The name may remain in some places", members.length ? again : null),
    response.recipients || response.titles ? h("p", {}, `Erased ${response.for ?? name} from ${extent(response)}.`) : null,
    ...members,
    ids_with_name.length ? note("bad", `The name remains in record ids, which cannot be erased: ${list(ids_with_name)}.`) : null,
    similar.length ? note("warn", "These records keep a similar recipient or title. If a recipient is the same person, erase that name too.") : null,
    similar.length ? h("ul", { class: "copies" }, ...similar) : null,
    h("p", { class: "quiet note" }, REMAINS),
  );
}

const similarItem = (record) => h("li", {}, recordLine(recipient(record), imageName(record), record), eraseButton(record));
