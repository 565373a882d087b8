// Saves a backup, which the node has checked. Start at `save`.

import { postAsAdmin, request } from "./api.js";
import { byId, code, facts, h, note } from "./dom.js";
import { bytes, plural } from "./format.js";
import { saveBlob } from "./image.js";
import { showBackupState } from "./last-backup.js";
import { Outcome } from "./outcome.js";
import { state } from "./state.js";

const ACTION = "save a backup";
/** The node's report is shorter than this. */
const REPORT_BYTES_MAX = 1 << 20;

const outcome = new Outcome(byId("backup-outcome"));

/** Returns the `BackupReport` in the last line of a response. Throws if the response ends before it. */
async function reportOf(response) {
  const line = (await response.slice(-REPORT_BYTES_MAX).text()).trimEnd().split("\n").at(-1);
  try {
    const report = JSON.parse(line);
    if (report.bytes + new Blob([line]).size + 1 === response.size) return report;
  } catch {
    // A proxy has ended the response within a line.
  }
  throw new Error("the node did not send its whole ledger, so nothing was saved; try again, and if that fails, see the node’s log");
}

async function save({ signal, progress, show }) {
  progress("Making the backup…");
  const response = await (await request("/admin/backup?report=true", { adminAction: ACTION, isLarge: true, signal })).blob();
  const { bytes: size, records, references, head, committed, needed_secret, defect } = await reportOf(response);
  const name = `ledger-${new Date().toLocaleDateString("sv")}.jsonl${defect ? ".incomplete" : ""}`;
  saveBlob(response.slice(0, size, response.type), name);
  const keys = needed_secret
    ? `A restore also needs the cluster’s secret file, with the fingerprint ${needed_secret}. Keep that file too. Whoever has the backup can read the names.`
    : `The file is all that a restore needs, so whoever has it can read the names and forge copies.${references ? " It also shows the unmarked images." : ""}`;
  show(
    defect ? note("bad", `The backup is incomplete: ${defect}. Keep your earlier backups too.`) : null,
    h("p", {}, `Your browser is saving ${name}, with ${plural(records, "record")}${references ? `, ${plural(references, "reference")}` : ""} and ${bytes(size)}. Move it to another disk, where only you can read it.`),
    defect && !needed_secret ? null : h("p", {}, keys),
    facts([["Head", code(head)]]),
    h("p", { class: "quiet note" }, "Keep the head apart from the file. With it, ", code("stegcluster backup verify"), " shows whether the backup was changed."),
    !defect && state.status.nodes.length === 1 ? confirmation(committed) : null,
  );
}

/** A page cannot see a cancelled dialog or a full disk, so only the user can say that the file is there. */
function confirmation(committed) {
  const noting = new Outcome(h("div"));
  const click = () =>
    noting.run("note the backup", async ({ show }) => {
      await postAsAdmin("note the backup", "/admin/backup/saved", committed);
      question.remove();
      show(note("good", "The backup counts as saved."));
      showBackupState();
    });
  const question = h("div", { class: "row" }, h("p", {}, "The backup counts once you have checked that the file is there."), h("button", { type: "button", id: "backup-confirm", class: "primary", click }, "I have the file"));
  return h("div", {}, question, noting.element);
}

export function startBackup() {
  byId("backup-save").addEventListener("click", () => outcome.run(ACTION, save));
}
