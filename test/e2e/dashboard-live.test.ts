import type { Page } from "playwright-core";
import { createClient } from "redis";
import { afterAll, afterEach, beforeAll, beforeEach, expect, test } from "vitest";

import type { DatabaseAccess } from "#shared/contract/databases.ts";
import { LEVEL_KNOWN } from "#shared/registry/level.ts";
import { ADMIN, TestFleet, type AgentProcess } from "#test/support/agents.ts";
import { CHROMIUM, see, TestBrowser } from "#test/support/browser.ts";
import { MusterCommand } from "#test/support/muster-command.ts";

// Goal: pages that nobody touches ask for nothing and still show what happens, in more tabs than a browser has connections. Each test goes on
// from the one before.

/** With the three others, one more than a browser has connections to a host. */
const SPARE_TABS = 4;

const stack = new AsyncDisposableStack();
let browser: TestBrowser;
let near: AgentProcess;
/** Takes the writes. */
let far: AgentProcess;
let shop: DatabaseAccess;
/** The one that has logged in, and so has the stream; one of the far host; one of the database. All are served by the near agent. */
let tabs: { first: Page; host: Page; database: Page };
const requests: string[] = [];

const logOf = (page: Page) => page.getByRole("group", { name: /^Log of/ });

async function openTab(from: Page, place: string): Promise<Page> {
  const tab = await browser.openIn(from.context(), `${near.url}/#/${place}`);
  await tab.getByRole("heading", { level: 1 }).waitFor();
  return tab;
}

/** Has the far agent log a line, and waits until its page shows that. */
async function seeLogged(mark: string): Promise<void> {
  expect((await far.get(`/muster/v1/hosts/${mark}`)).status).toBe(404);
  await logOf(tabs.host)
    .filter({ hasText: `path=/muster/v1/hosts/${mark} status=404` })
    .waitFor();
}

beforeAll(async () => {
  if (CHROMIUM === null) return;
  // A job would have the page of the database read its backups anew.
  const fleet = stack.use(await TestFleet.create({ env: { MUSTER_DATABASE_BACKUP_INTERVAL_H: "0" } }));
  const formed = fleet.formed(2);
  browser = stack.use(await TestBrowser.start());
  [near, far] = (await formed) as [AgentProcess, AgentProcess];
  await near.until("goes by the newest rules", async () => {
    return (await near.get("/muster/v1/status")).json.cluster.level === LEVEL_KNOWN;
  });
  shop = await new MusterCommand(near).databases("create", "shop", "--copies", "2");
  if (shop.nodes[0]?.host === near.name) [near, far] = [far, near];
  const first = await browser.open(near.url);
  first.context().on("request", (request) => requests.push(`${request.method()} ${request.url()}`));
  await first.getByLabel("User").fill(ADMIN.username);
  await first.getByLabel("Password").fill(ADMIN.password);
  await first.keyboard.press("Enter");
  await see(first, "2 of 2");
  for (let n = 0; n < SPARE_TABS; n += 1) await openTab(first, "services");
  const host = await openTab(first, `hosts/${far.name}`);
  tabs = { first, host, database: await openTab(first, "databases/shop") };
});
afterAll(() => stack.disposeAsync());
beforeEach(({ skip }) => skip(CHROMIUM === null, "needs Chromium, which .ci/setup installs"));
afterEach(() => expect(browser?.faults.splice(0) ?? []).toEqual([]));

test("idle pages make no request while lag, logs and curves change", async () => {
  const { host, database } = tabs;
  await logOf(host).filter({ hasText: " INFO " }).waitFor();
  await logOf(database).filter({ hasText: "Ready to accept connections" }).waitFor();
  await see(database, "no lag");
  for (const page of [host, database])
    await page.locator("[aria-busy]").first().waitFor({ state: "detached" });
  await host.getByRole("img", { name: /^Load over time: \d/ }).waitFor();
  expect(requests.splice(0).filter((one) => one.endsWith("/live"))).toHaveLength(1);

  // Each time that the axis of time has moved on, the curve is another picture.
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
  // The near copy is asked before the far master, which takes more writes meanwhile: most samples show a lag.
  const seen = new AbortController();
  const write = async (): Promise<void> => {
    while (!seen.signal.aborted) await client.incr("busy");
  };
  const writing = write();
  await see(database, /B lag/).finally(() => seen.abort());
  await writing;
  await see(database, "no lag");

  await near.until("has the curve drawn anew", async () => (await host.evaluate(curve)) !== drawn);
  expect(requests).toEqual([]);
});

test("muster logs shows the same of the far host", async () => {
  const { out } = await new MusterCommand(near).run("logs", far.name, "-n", "1000");
  expect(out).toMatch(/Z INFO api: request .* path=\/muster\/v1\/hosts\/a-mark status=404/);
  expect(out).not.toContain(ADMIN.password);
});

test("a hidden tab watches nothing, and catches up when it is shown", async () => {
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

test("another tab takes over the stream of one that is closed, and all end with the session", async () => {
  await tabs.first.close();
  await seeLogged("taken-over");
  await tabs.database.getByRole("button", { name: "Log out" }).click();
  await tabs.host.getByRole("heading", { name: "Log in to muster" }).waitFor();
});
