import type { Page } from "playwright-core";
import { createClient } from "redis";
import { afterAll, afterEach, beforeAll, beforeEach, expect, onTestFinished, test } from "vitest";

import type { DatabaseAccess } from "#shared/contract/databases.ts";
import { ADMIN, TestFleet, type AgentProcess } from "#test/support/fleet/agent-processes.ts";
import { CHROMIUM, waitForText, TestBrowser } from "#test/support/clients/browser.ts";
import { MusterCommand } from "#test/support/clients/muster-command.ts";

// Tests that idle dashboard pages update without making requests, with more tabs open than the browser's connection
// limit.

/** Extra tabs that, with the three under test, exceed the browser's per-host connection limit by one. */
const SPARE_TABS = 4;

const stack = new AsyncDisposableStack();
let browser: TestBrowser;
let near: AgentProcess;
/** The agent on the database primary's host. */
let far: AgentProcess;
let shop: DatabaseAccess;
/**
 * Tabs served by the `near` agent: the login tab, which owns the event stream, the `far` host's page, and the database
 * page.
 */
let tabs: { first: Page; host: Page; database: Page };
const requests: string[] = [];

const logOf = (page: Page) => page.getByRole("group", { name: /^Log of/ });

async function openTab(from: Page, place: string): Promise<Page> {
  const tab = await browser.openIn(from.context(), `${near.url}/#/${place}`);
  await tab.getByRole("heading", { level: 1 }).waitFor();
  return tab;
}

/** Logs in, opens `tabs` and some spare tabs for the current test, and waits until they show live data. */
async function openTabs(spareCount: number): Promise<void> {
  const first = await browser.open(near.url);
  onTestFinished(() => first.context().close());
  requests.length = 0;
  first.context().on("request", (request) => requests.push(`${request.method()} ${request.url()}`));
  await first.getByLabel("User").fill(ADMIN.username);
  await first.getByLabel("Password").fill(ADMIN.password);
  await first.keyboard.press("Enter");
  await waitForText(first, "2 of 2");
  for (let n = 0; n < spareCount; n += 1) await openTab(first, "services");
  const host = await openTab(first, `hosts/${far.name}`);
  const database = await openTab(first, "databases/shop");
  tabs = { first, host, database };
  await logOf(host).filter({ hasText: " INFO " }).waitFor();
  await logOf(database).filter({ hasText: "Ready to accept connections" }).waitFor();
  await waitForText(database, "no lag");
}

/** Makes the `far` agent log a line and waits until its host page shows the line. */
async function seeLogged(mark: string): Promise<void> {
  expect((await far.get(`/muster/v1/hosts/${mark}`)).status).toBe(404);
  await logOf(tabs.host)
    .filter({ hasText: `path=/muster/v1/hosts/${mark} status=404` })
    .waitFor();
}

beforeAll(async () => {
  if (CHROMIUM === null) return;
  // Disable scheduled backups: a job would make the database page refetch its backup list.
  const fleet = stack.use(await TestFleet.create({ env: { MUSTER_DATABASE_BACKUP_INTERVAL_H: "0" } }));
  const formed = fleet.startCluster(2);
  browser = stack.use(await TestBrowser.start());
  [near, far] = (await formed) as [AgentProcess, AgentProcess];
  shop = await new MusterCommand(near).databases("create", "shop", "--replicas", "2", "--durability", "fast");
  if (shop.nodes[0]?.host === near.name) [near, far] = [far, near];
});
afterAll(() => stack.disposeAsync());
beforeEach(({ skip }) => skip(CHROMIUM === null, "needs Chromium, which .ci/setup installs"));
afterEach(() => expect(browser?.errors.splice(0) ?? []).toEqual([]));

test("idle pages make no requests while lag, logs and charts update", async () => {
  await openTabs(SPARE_TABS);
  const { host, database } = tabs;
  for (const page of [host, database])
    await page.locator("[aria-busy]").first().waitFor({ state: "detached" });
  await host.getByRole("img", { name: /^Load over time: \d/ }).waitFor();
  expect(requests.splice(0).filter((one) => one.endsWith("/live"))).toHaveLength(1);

  // The chart image changes whenever its time axis advances.
  const curve = "document.querySelector('.curve canvas').toDataURL()";
  const drawn = await host.evaluate<string>(curve);
  await seeLogged("a-mark");

  const login = { username: shop.user ?? "", password: shop.password ?? "" };
  const client = createClient({ url: `redis://${shop.nodes[0]?.address}`, ...login }).on(
    "error",
    () => undefined,
  );
  stack.defer(() => client.destroy());
  await client.connect();
  // The local replica is sampled before the remote primary, so under constant writes most samples show lag.
  const seen = new AbortController();
  const write = async (): Promise<void> => {
    while (!seen.signal.aborted) await client.incr("busy");
  };
  const writing = write();
  await waitForText(database, /B lag/).finally(() => seen.abort());
  await writing;
  await waitForText(database, "no lag");

  await near.until("has the curve drawn anew", async () => (await host.evaluate(curve)) !== drawn);
  expect(requests).toEqual([]);
});

test("`muster logs` shows a remote host's log", async () => {
  expect((await far.get("/muster/v1/hosts/cli-mark")).status).toBe(404);
  await far.untilLogged("/muster/v1/hosts/cli-mark");
  const { out } = await new MusterCommand(near).run("logs", far.name, "-n", "1000");
  expect(out).toMatch(/Z INFO api: request .* path=\/muster\/v1\/hosts\/cli-mark status=404/);
  expect(out).not.toContain(ADMIN.password);
});

test("a hidden tab unsubscribes, and catches up when visible again", async () => {
  await openTabs(0);
  const setHidden = (value: boolean) =>
    tabs.host.evaluate(
      `Object.defineProperty(document, "hidden", { value: ${value}, configurable: true }), document.dispatchEvent(new Event("visibilitychange"))`,
    );
  const unwatched = tabs.first.waitForRequest((one) => one.postData()?.includes("/hosts/") === false);
  await setHidden(true);
  expect((await unwatched).postData()).toContain("/databases/sets/shop");
  await setHidden(false);
  await seeLogged("shown-again");
});

test("another tab takes over the stream when its owner closes, and logout applies to all tabs", async () => {
  await openTabs(1);
  await tabs.first.close();
  await seeLogged("taken-over");
  await tabs.database.getByRole("button", { name: "Log out" }).click();
  await tabs.host.getByRole("heading", { name: "Log in to muster" }).waitFor();
});
