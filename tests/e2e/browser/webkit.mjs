// Drives WebKitGTK, which has the engine of Safari, over WebDriver. Playwright drives only its own
// build of WebKit, so this offers those methods of a Playwright page that the reader's tests use.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { globSync } from "node:fs";
import { freePorts, until } from "./cluster.mjs";

const WAIT_MS = 120_000;

export async function launchWebKit() {
  const screen = spawn("Xvfb", ["-displayfd", "1"], { stdio: ["ignore", "pipe", "ignore"] });
  const [display] = await once(screen.stdout, "data", { signal: AbortSignal.timeout(WAIT_MS) });
  const [port] = await freePorts(1);
  const env = { ...process.env, DISPLAY: `:${Number(display)}`, NO_AT_BRIDGE: "1", WEBKIT_DISABLE_COMPOSITING_MODE: "1" };
  const driver = spawn("WebKitWebDriver", [`--port=${port}`], { env, stdio: "ignore" });
  const stop = () => {
    driver.kill();
    screen.kill();
  };
  const call = async (path, body, method = "POST") => {
    const response = await fetch(`http://127.0.0.1:${port}${path}`, { method, body: JSON.stringify(body) });
    const { value } = await response.json();
    if (!response.ok) throw new Error(`${path}: ${value.error}: ${value.message}`);
    return value;
  };
  try {
    await until("the driver to listen", () => call("/status", undefined, "GET"));
    const [binary] = globSync(["/usr/lib/*/webkit*gtk-*/MiniBrowser", "/usr/libexec/webkit*gtk-*/MiniBrowser"]);
    const alwaysMatch = { timeouts: { script: WAIT_MS }, "webkitgtk:browserOptions": { binary, args: ["--automation"] } };
    const session = `/session/${(await call("/session", { capabilities: { alwaysMatch } })).sessionId}`;
    // All pages share one window.
    const page = new Page((path, body) => call(session + path, body));
    return { newPage: () => page.goto("about:blank").then(() => page), close: () => call(session, undefined, "DELETE").finally(stop) };
  } catch (error) {
    stop();
    throw error;
  }
}

class Page {
  constructor(call) {
    this.call = call;
  }

  goto = (url) => this.call("/url", { url });
  evaluate = (work, argument) => this.call("/execute/sync", { script: `return (${work})(arguments[0])`, args: [argument ?? null] });
  waitForFunction = (condition, argument) => until(condition, () => this.evaluate(condition, argument), WAIT_MS);
  $eval = (selector, work, argument) => this.evaluate(`([selector, argument]) => (${work})(document.querySelector(selector), argument)`, [selector, argument]);
  isVisible = (selector) => this.$eval(selector, (element) => element?.checkVisibility() === true);
  isHidden = async (selector) => !(await this.isVisible(selector));
  waitForSelector = (selector) => until(selector, () => this.isVisible(selector), WAIT_MS);
  textContent = (selector) => this.$eval(selector, (element) => element.textContent);
  // biome-ignore lint/performance/useDomNodeTextContent: the tests ask what the user sees
  innerText = (selector) => this.$eval(selector, (element) => element.innerText);
  inputValue = (selector) => this.$eval(selector, (element) => element.value);
  check = (selector) => this.click(selector);

  async click(selector) {
    await this.waitForSelector(selector);
    await this.$eval(selector, (element) => element.click());
  }

  async fill(selector, value) {
    await this.waitForSelector(selector);
    await this.$eval(selector, (element, value) => Object.assign(element, { value }).dispatchEvent(new Event("input", { bubbles: true })), value);
  }

  async setInputFiles(selector, path) {
    const [id] = Object.values(await this.call("/element", { using: "css selector", value: selector }));
    await this.call(`/element/${id}/value`, { text: path });
  }
}
