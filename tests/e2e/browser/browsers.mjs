// Starts the browsers in which the reader is tested.

import { chromium } from "playwright-core";
// From 1.65 on, Playwright sends a command that Debian's Firefox 153 does not know.
import { firefox } from "playwright-core-for-firefox";
import { launchWebKit } from "./webkit.mjs";

export const LAUNCHERS = {
  Chromium: () => chromium.launch({ executablePath: process.env.CHROMIUM || "/usr/bin/chromium" }),
  // This channel drives an unpatched Firefox, over WebDriver BiDi.
  Firefox: () => firefox.launch({ executablePath: process.env.FIREFOX || "/usr/bin/firefox-esr", channel: "moz-firefox" }),
  WebKit: launchWebKit,
};
