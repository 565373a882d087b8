// Starts the dashboard: first the views, then the event streams, so that the views miss no event.

import { setToken, startAccess } from "./access.js";
import { startAvailability } from "./availability.js";
import { startBackup } from "./backup.js";
import { startCluster } from "./cluster.js";
import { byId, setText } from "./dom.js";
import { startExtract } from "./extract.js";
import { startEmbed } from "./embed.js";
import { startFaults } from "./faults.js";
import { startBackupState } from "./last-backup.js";
import { startLoad } from "./load.js";
import { startMark } from "./mark.js";
import { startRecords } from "./records.js";
import { startReplay } from "./replay.js";
import { startRing } from "./ring.js";
import { startRouter } from "./router.js";
import { cleanStorage } from "./storage.js";
import { startStreams } from "./streams.js";
import { startTrace } from "./trace.js";
import { startVerdict } from "./verdict.js";
import { startWrites } from "./writes.js";

/** The style sheet lays out a page in full screen for a projector. */
function startProjector() {
  const button = byId("projector");
  const leave = () => document.fullscreenElement && document.exitFullscreen();
  button.hidden = !document.fullscreenEnabled;
  button.addEventListener("click", () => leave() || document.documentElement.requestFullscreen());
  document.addEventListener("fullscreenchange", () => button.setAttribute("aria-pressed", document.fullscreenElement !== null));
  addEventListener("hashchange", leave);
}

/** Names each option that differs from its default beside "More options", which may be closed. */
function showChosenOptions() {
  for (const details of document.querySelectorAll("form details")) {
    const chosen = [...details.querySelectorAll("input, select")].filter((field) => field.value && !field.disabled);
    const texts = chosen.map((field) => `${field.labels[0].textContent}: ${field.selectedOptions?.[0].text ?? field.value}`);
    setText(details.querySelector("summary small"), texts.join("; "));
  }
}

/** Connects the controls that several views have. */
function startControls() {
  // A browser may restore the options after a reload.
  for (const kind of ["input", "pageshow"]) addEventListener(kind, showChosenOptions);
  // A browser would open a dropped file instead of this page.
  for (const kind of ["dragover", "drop"]) addEventListener(kind, (event) => event.preventDefault());
  for (const button of document.querySelectorAll("dialog .close")) {
    button.addEventListener("click", () => button.closest("dialog").close("cancel"));
  }
  for (const button of document.querySelectorAll("button.reveal")) {
    const input = button.parentElement.querySelector("input");
    button.addEventListener("click", () => {
      const show = input.type === "password";
      input.type = show ? "text" : "password";
      button.textContent = show ? "Hide" : "Show";
      button.setAttribute("aria-label", `${button.textContent} the passphrase`);
    });
  }
}

/**
 * Forgets the token, and everything else that is private. A reload does that for all views at once,
 * and also ends their requests.
 */
async function forget() {
  document.documentElement.hidden = true;
  setToken("");
  // Firefox would restore their values.
  for (const form of document.forms) form.reset();
  // The reload fails if the node has stopped, so the next page may never do this.
  await cleanStorage();
  location.reload();
}

function startForgetting() {
  // This listener precedes those of the views, which would ask about unsaved work.
  addEventListener("beforeunload", (event) => document.documentElement.hidden && event.stopImmediatePropagation());
  const otherTabs = new BroadcastChannel("stegcluster.forget");
  otherTabs.addEventListener("message", forget);
  byId("forget-token").addEventListener("click", () => {
    otherTabs.postMessage(null);
    forget();
  });
}

// See `browser-check.js`.
if (byId("too-old").hidden) {
  startProjector();
  startControls();
  startAccess();
  startForgetting();
  startVerdict();
  startAvailability();
  startCluster();
  startRing();
  startFaults();
  startWrites();
  startReplay();
  startEmbed();
  startExtract();
  startMark();
  startTrace();
  startLoad();
  startRecords();
  startBackup();
  startBackupState();
  startRouter();
  startStreams();
}
