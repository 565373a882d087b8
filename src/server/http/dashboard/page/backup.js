// Saves a backup, and shows whether a single node has copies that its last backup lacks. Start at
// `save`.

import { postAsAdmin, request, requestJson } from "./api.js";
import { byId, code, facts, h, note, setClass, setText } from "./dom.js";
import { bytes, plural } from "./format.js";
import { saveBlob } from "./image.js";
import { Outcome } from "./outcome.js";
import { onShown } from "./router.js";
import { state } from "./state.js";

const ACTION = "save a backup";
/** The first and the last line of a backup are shorter than this. */
const LINE_BYTES_MAX = 1 << 20;

const outcome = new Outcome(byId("backup-outcome"));
/** Counts the requests for the state, so that a late response is dropped. */
let generation = 0;

function describe({ exists, newer_copies }) {
  const copies = plural(newer_copies, "copy was", "copies were");
  const risk = "If this node’s disk is lost, only the copies in a backup can be traced.";
  if (!exists) return newer_copies ? `${copies} made, and this node knows of no backup. ${risk}` : "No copy was made yet.";
  return newer_copies ? `${copies} made since the last backup. ${risk}` : "No copy was made since the last backup.";
}

/** Asks a single node what its last backup lacks. Never prompts for a token, and does not throw. */
export async function showBackupState() {
  generation += 1;
  const current = generation;
  const mayAsk = state.status?.nodes.length === 1 && !state.status.temporary && state.visitor === null && state.tokenAdvice === null;
  const last = mayAsk ? await requestJson("/api/last-backup").catch(() => null) : null;
  if (current !== generation) return;
  for (const text of document.querySelectorAll(".backup-state")) setText(text, last ? describe(last) : "");
  setClass(byId("backup-state"), `backup-state${last?.newer_copies ? " message warn" : ""}`);
  byId("mark-backup").hidden = !last?.newer_copies;
}

/** Returns the first line of a backup. Throws unless its last line confirms that it is complete. */
async function headerOf(blob) {
  const [first] = (await blob.slice(0, LINE_BYTES_MAX).text()).split("\n");
  const last = (await blob.slice(-LINE_BYTES_MAX).text()).trimEnd().split("\n").at(-1);
  try {
    const header = JSON.parse(first);
    if (JSON.parse(last).records === header.state.head.records) return header;
  } catch {
    // A proxy has ended the response within a line.
  }
  throw new Error("the node did not send its whole ledger, so nothing was saved; try again, and if that fails, see the node’s log");
}

async function save({ signal, progress, show }) {
  progress("Making the backup…");
  const response = await request("/admin/backup", { adminAction: ACTION, signal });
  const blob = await response.blob();
  const { committed, key_ids, state: saved } = await headerOf(blob);
  const name = `ledger-${new Date().toLocaleDateString("sv")}.jsonl`;
  saveBlob(blob, name);
  const secret = response.headers.get("x-secret-fingerprint");
  const keys = secret
    ? `A restore also needs the cluster’s secret file, with the fingerprint ${secret}. Keep that file too. Whoever has the backup can read the names.`
    : "The file is all that a restore needs, so whoever has it can read the names and forge copies.";
  show(
    note("good", `Downloaded ${name}, with ${plural(saved.head.records, "record")} and ${bytes(blob.size)}. Move it to another disk, where only you can read it.`),
    h("p", {}, keys),
    facts([["Head", code([committed.hash, ...key_ids].join("+"))]]),
    h("p", { class: "quiet note" }, "Keep the head apart from the file. With it, ", code("stegcluster backup verify"), " shows whether the backup was changed."),
  );
  // If this fails, the page only asks for another backup.
  if (state.status.nodes.length === 1) await postAsAdmin(ACTION, "/admin/backup/saved", committed).then(showBackupState, () => {});
}

export function startBackup() {
  byId("backup-save").addEventListener("click", () => outcome.run(ACTION, save));
  for (const view of ["mark", "records"]) onShown(view, showBackupState);
  // The user may have run a command in another window.
  addEventListener("focus", showBackupState);
}
