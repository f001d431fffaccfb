import { mkdir } from "node:fs/promises";
import { join } from "node:path";

import axe from "axe-core";
import { chromium, type Browser, type BrowserContext, type Locator, type Page } from "playwright-core";
import { expect } from "vitest";

import { firstProgram } from "#agent/host/programs/find-program.ts";

/** Path of Chromium, or null if it is not installed. */
export const CHROMIUM = (await firstProgram(["chromium", "chromium-browser"]))?.path ?? null;

/** If set, the directory that receives screenshots of every page in several viewports. */
const SCREENSHOTS = process.env["MUSTER_TEST_SCREENSHOTS"];

const VIEWPORTS = {
  light: { colorScheme: "light", width: 1280, height: 800 },
  "dark-360": { colorScheme: "dark", width: 360, height: 740 },
  dark: { colorScheme: "dark", width: 1280, height: 800 },
  "light-2560": { colorScheme: "light", width: 2560, height: 1300 },
  "light-360": { colorScheme: "light", width: 360, height: 740 },
  "dark-2560": { colorScheme: "dark", width: 2560, height: 1300 },
} as const;
type Viewport = keyof typeof VIEWPORTS;
const SCREENSHOT_VIEWPORTS: readonly Viewport[] = ["light", "dark-360", "dark", "light-2560"];

/** Upper bound on the number of tab stops in a page. */
const TABS_MAX = 80;

/** Records notices, because a success notice may disappear before a slow test reads it. */
const RECORD_NOTICES_SCRIPT = `
  window.notices = [];
  new MutationObserver((changes) => {
    for (const node of changes.flatMap(({ addedNodes }) => [...addedNodes]))
      if (node.matches?.(".notice:not(.busy)")) notices.push(node.textContent);
  }).observe(document, { childList: true, subtree: true });`;

/** A Chromium instance that collects its pages' errors. */
export class TestBrowser implements AsyncDisposable {
  /** Script errors, Content-Security-Policy violations and cross-origin requests. */
  readonly errors: string[] = [];
  readonly #browser: Browser;

  private constructor(browser: Browser) {
    this.#browser = browser;
  }

  static async start(): Promise<TestBrowser> {
    const args = ["--disable-gpu", "--disable-quic"];
    return new TestBrowser(await chromium.launch({ executablePath: CHROMIUM ?? "", args }));
  }

  /** Opens the URL in a fresh browser context, as a first-time visitor. */
  async open(url: string): Promise<Page> {
    const context = await this.#browser.newContext({
      ignoreHTTPSErrors: true,
      permissions: ["clipboard-read", "clipboard-write"],
      locale: "en-GB",
      reducedMotion: "reduce",
    });
    return this.openIn(context, url);
  }

  /** Opens the URL in a new tab of an existing browser context. */
  async openIn(context: BrowserContext, url: string): Promise<Page> {
    const page = await context.newPage();
    page.setDefaultTimeout(60_000);
    page.on("pageerror", (error) => this.errors.push(error.stack ?? error.message));
    page.on("console", (message) => {
      const text = message.text();
      if (message.type() === "error" && !text.startsWith("Failed to load resource")) this.errors.push(text);
    });
    page.on("request", (request) => {
      if (new URL(request.url()).origin !== new URL(url).origin) this.errors.push(request.url());
    });
    await page.addInitScript(RECORD_NOTICES_SCRIPT);
    await page.goto(url);
    return page;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#browser.close();
  }
}

/** Waits for the notice that reports an action's outcome, dismisses it and returns its text. */
export async function nextNotice(page: Page): Promise<string> {
  await page.waitForFunction(() => (globalThis as unknown as Window).notices.length > 0);
  return page.evaluate(
    "document.querySelectorAll('.notice button').forEach((one) => one.click()), notices.shift()",
  );
}

export const press = (within: Page | Locator, name: string): Promise<void> =>
  within.getByRole("button", { name, exact: true }).click();

export async function logIn(
  page: Page,
  user: { readonly username: string; readonly password: string },
): Promise<void> {
  await page.getByLabel("User").fill(user.username);
  await page.getByLabel("Password").fill(user.password);
  await page.keyboard.press("Enter");
}

export const waitForText = (within: Page | Locator, text: string | RegExp): Promise<void> =>
  within.getByText(text).first().waitFor();

/** Narrows a locator so that it matches only while the element has focus. */
export const focused = (what: Locator): Locator => what.and(what.page().locator(":focus"));

/** Presses the key until the element has focus. */
export async function tabTo(what: Locator, key: "Tab" | "Shift+Tab" = "Tab"): Promise<void> {
  await what.waitFor({ state: "attached" });
  for (let tabs = 0; (await focused(what).count()) === 0; tabs += 1) {
    if (tabs === TABS_MAX) throw new Error(`${key} does not reach ${String(what)}`);
    await what.page().keyboard.press(key);
  }
}

/** Waits for the page to load, then asserts no accessibility violations (axe) and no horizontal overflow. */
export async function auditPage(
  page: Page,
  name: string,
  viewports: readonly Viewport[] = ["light"],
): Promise<void> {
  await page.waitForFunction(() => !(globalThis as unknown as Window).document.querySelector("[aria-busy]"));
  if (await page.evaluate("window.axe === undefined")) await page.evaluate(`${axe.source}; null`);
  for (const viewport of new Set([
    ...viewports,
    ...(SCREENSHOTS === undefined ? [] : SCREENSHOT_VIEWPORTS),
  ])) {
    await setViewport(page, viewport);
    if (SCREENSHOTS !== undefined) {
      await mkdir(SCREENSHOTS, { recursive: true });
      // Make the window as tall as the page so that sticky elements appear in the right place.
      const height = await page.evaluate<number>("document.documentElement.scrollHeight");
      await page.setViewportSize({ width: VIEWPORTS[viewport].width, height });
      await page.screenshot({ path: join(SCREENSHOTS, `${name}-${viewport}.png`) });
      if (!viewports.includes(viewport) && viewport !== "dark-360") continue;
    }
    const { violations } = await page.evaluate<axe.AxeResults>(
      "axe.run({ preload: false, resultTypes: ['violations'] })",
    );
    const found = violations.flatMap(({ id, nodes }) => nodes.map(({ html }) => `${id}: ${html}`));
    expect.soft(found, `${name}, ${viewport}`).toEqual([]);
    const overflow = await page.evaluate("document.documentElement.scrollWidth - innerWidth");
    expect.soft(overflow, `${name}, ${viewport}: too wide`).toBeLessThanOrEqual(0);
  }
  await setViewport(page, "light");
}

interface Window {
  readonly notices: readonly string[];
  readonly document: { querySelector(selector: string): unknown };
}

export async function setViewport(page: Page, viewport: Viewport): Promise<void> {
  const { colorScheme, ...size } = VIEWPORTS[viewport];
  await page.emulateMedia({ colorScheme });
  await page.setViewportSize(size);
}
