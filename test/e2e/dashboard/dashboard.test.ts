import { join } from "node:path";

import type { Locator, Page } from "playwright-core";
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, onTestFinished, test } from "vitest";

import {
  ADMIN,
  formCluster,
  TestFleet,
  untilVoters,
  type AgentProcess,
} from "#test/support/fleet/agent-processes.ts";
import {
  CHROMIUM,
  focused,
  auditPage,
  logIn,
  nextNotice,
  press,
  waitForText,
  tabTo,
  TestBrowser,
} from "#test/support/clients/browser.ts";
import { MusterCommand } from "#test/support/clients/muster-command.ts";
import { IS_EXTENDED } from "#test/support/extended.ts";

// Tests the dashboard in a browser: creating a cluster from idle agents, operating it, observing failures, and
// recovering it.

const VIEW_VARIANTS = ["light", "dark-360"] as const;
const MARKUP = "<img src=x onerror=alert(1)>";
const ENV = {
  MUSTER_IMAGES: JSON.stringify([
    { name: "web", command: ["/bin/sh", "-c", `echo '${MARKUP}'; exec sleep infinity`] },
  ]),
};

let fleet: TestFleet;
let browser: TestBrowser;
let agents: [AgentProcess, AgentProcess, AgentProcess, AgentProcess];
/** The administrator's page, served by the first agent. */
let page: Page;
/** The host whose replica of the `shop` database was not involved in the first switchover. */
let bystander: string;

beforeAll(async () => {
  if (CHROMIUM !== null) browser = await TestBrowser.start();
});
afterAll(() => browser?.[Symbol.asyncDispose]());
beforeEach(({ skip }) => skip(CHROMIUM === null, "needs Chromium, which .ci/setup installs"));
afterEach(() => expect(browser?.errors.splice(0) ?? []).toEqual([]));

const heading = (at: Page, name: string | RegExp) => at.getByRole("heading", { level: 1, name }).waitFor();
/** Clicks a link and waits until the previous page is gone, since it may have the same texts and buttons. */
async function navigate(link: Locator): Promise<void> {
  const route = async () => (await page.evaluate<string>("location.hash")).replace(/^#\/?/, "");
  const [before, title] = await Promise.all([route(), page.locator("#title").elementHandle()]);
  await link.click();
  if ((await route()) !== before) await title?.waitForElementState("hidden");
}
const go = (name: string) => navigate(page.getByRole("navigation").getByRole("link", { name }));
const follow = (name: string | RegExp) =>
  navigate(page.getByRole("main").getByRole("link", { name }).first());
const confirm = (name: string) => press(page.getByRole("dialog"), name);

const expectNotice = async (text: string) => expect(await nextNotice(page)).toBe(text);

async function copyJoinCommand(button: string): Promise<string> {
  await press(page, button);
  await expectNotice("The join command is ready");
  await press(page, "Copy the join command");
  await page.getByRole("button", { name: "Copied the join command" }).waitFor();
  return page.evaluate<string>("navigator.clipboard.readText()");
}

async function startAgents(): Promise<void> {
  fleet = await TestFleet.create({ env: ENV });
  agents = [await fleet.add(), await fleet.add(), await fleet.add(), await fleet.add()];
  await Promise.all(agents.map((agent) => agent.start()));
}

async function closePageAndAgents(): Promise<void> {
  await using _fleet = fleet;
  await page?.close();
}

async function untilLevelRaised(): Promise<void> {}

/** Three idle agents become a cluster in the browser. */
async function createCluster(): Promise<void> {
  await page.getByLabel("Cluster name").fill("prod.example.com");
  await page.getByLabel("Password").fill(ADMIN.password);
  await page.getByLabel("Administrator").fill("ad:min");
  await waitForText(page, /none of & < >/);
  await auditPage(page, "first-run", VIEW_VARIANTS);
  await page.getByLabel("Administrator").fill(ADMIN.username);
  await page.getByLabel("Zone").fill("hall-a");
  await waitForText(page, "All checks pass.");
  await press(page, "Create the cluster");
  await follow("Add hosts");

  for (const [agent, zone, button] of [
    [agents[1], "hall-b", "Create a join command"],
    [agents[2], "hall-b", "Create another"],
  ] as const) {
    const command = await copyJoinCommand(button);
    const other = await browser.open(agent.url);
    await other.getByRole("radio", { name: "Join" }).check();
    await other.getByLabel("Join command or token").fill(command);
    await other.getByLabel("Zone").fill(zone);
    await press(other, "Join the cluster");
    await heading(other, "Log in to muster");
    await other.close();
    await waitForText(page, `${agent.name} has joined.`);
  }
  await untilVoters(agents.slice(0, 3), 3);
}

/** A host joins with the copied join command. */
async function joinByCommand(): Promise<void> {
  const [sudo, muster, ...argv] = (await copyJoinCommand("Create another")).split(" ");
  expect([sudo, muster]).toEqual(["sudo", "muster"]);
  await auditPage(page, "add-hosts");
  await new MusterCommand(agents[3]).runJson(...argv);
  await waitForText(page, "host-4 has joined.");
  await go("Overview");
  await waitForText(page, "4 of 4");
  await waitForText(page, "The cluster survives the loss of any one voter.");
  await untilLevelRaised();
}

/** A database can be created and switched over. */
async function createAndSwitchDatabase(): Promise<void> {
  await go("Databases");
  await press(page, "Create database");
  await page.getByLabel("Name").fill("shop");
  await auditPage(page, "dialog");
  await confirm("Create database");
  await expectNotice("The database is ready");
  await waitForText(page, "Serving");
  await auditPage(page, "databases");
  await follow(/^shop/);
  await waitForText(page, "3 of 3");

  const access = async () => (await agents[0].get("/muster/v1/databases/sets/shop")).json;
  const { nodes, urls, password } = await access();
  bystander = nodes[2].host;
  const candidate = page.getByRole("group", { name: `Replica on ${nodes[1].host}` });
  await press(candidate, "Make primary");
  await confirm("Make primary");
  await expectNotice(`The primary of shop is now on ${nodes[1].host}`);
  await waitForText(candidate, /^Primary$/);
  await agents[0].until("tells of the new master", async () => {
    const [{ host, takes_writes }] = (await access()).nodes;
    return host === nodes[1].host && takes_writes === true;
  });

  await press(page, "Copy connection string 1");
  await page.getByRole("button", { name: "Copied connection string 1" }).waitFor();
  expect(urls).toContain(await page.evaluate("navigator.clipboard.readText()"));
  expect(await page.locator(".copy").allTextContents()).not.toContainEqual(expect.stringContaining(password));
  await waitForText(page, "3 of 3");
  await auditPage(page, "database", VIEW_VARIANTS);
}

/** Login, navigation and switchover work with the keyboard alone. */
async function switchByKeyboard(): Promise<void> {
  const at = await browser.open(agents[1].url);
  const { keyboard } = at;
  const arrived = (name: string | RegExp) => focused(at.getByRole("main", { name })).waitFor();
  await focused(at.getByLabel("User")).waitFor();
  await keyboard.type(ADMIN.username);
  await keyboard.press("Tab");
  await keyboard.type(`${ADMIN.password}\n`);
  await arrived(/./);

  await at.reload();
  await at.getByRole("navigation").waitFor();
  await keyboard.press("Tab");
  const skip = focused(at.getByRole("button", { name: "Skip to content" }));
  expect((await skip.boundingBox())?.width).toBeGreaterThan(50);
  await keyboard.press("Enter");
  await arrived(/./);

  await tabTo(at.getByRole("navigation").getByRole("link", { name: "Databases" }), "Shift+Tab");
  await keyboard.press("Enter");
  await arrived("Databases");
  await tabTo(at.getByRole("main").getByRole("link", { name: /^shop/ }));
  await keyboard.press("Enter");
  await arrived("shop");
  expect(await at.title()).toBe("shop · muster");
  expect(await at.locator("[aria-current=page]").textContent()).toBe("Databases");

  await waitForText(at, "3 of 3");
  const host = bystander;
  const copy = at.getByRole("group", { name: `Replica on ${host}` });
  const opener = copy.getByRole("button", { name: "Make primary" }).first();
  const dialog = at.getByRole("dialog");
  await tabTo(opener);
  await keyboard.press("Enter");
  await focused(dialog.getByRole("button", { name: "Cancel" })).waitFor();
  expect((await dialog.ariaSnapshot()).split("\n")).toEqual([
    `- dialog "Switch the primary of shop to ${host}?":`,
    `  - heading "Switch the primary of shop to ${host}?" [level=2]`,
    expect.stringMatching(/^ {2}- paragraph: Writes pause/),
    '  - button "Cancel"',
    '  - button "Make primary"',
  ]);
  const described = at.locator(`[id="${await dialog.getAttribute("aria-describedby")}"]`);
  expect(await described.allTextContents()).toEqual([expect.stringMatching(/^Writes pause/)]);
  // Tabbing past the dialog's last button reaches the browser's controls, never the page behind it.
  for (const key of ["Tab", "Tab", "Tab", "Shift+Tab", "Shift+Tab", "Shift+Tab"]) {
    await keyboard.press(key);
    expect(await at.locator(":focus:not(dialog, dialog *)").count()).toBe(0);
  }
  await keyboard.press("Escape");
  // A dialog loses its role at once, but is unmounted only with its `close` event.
  await at.locator("dialog").waitFor({ state: "detached" });
  await focused(opener).waitFor();

  await keyboard.press("Space");
  await tabTo(dialog.getByRole("button", { name: "Make primary" }));
  await keyboard.press("Enter");
  expect(await nextNotice(at)).toBe(`The primary of shop is now on ${host}`);
  await waitForText(copy, /^Primary$/);
  // The "Make primary" button has disappeared, so focus moves to the main region.
  await arrived("shop");

  await tabTo(at.getByRole("button", { name: "Log out" }), "Shift+Tab");
  await keyboard.press("Enter");
  await focused(at.getByLabel("User")).waitFor();
  await at.close();
}

async function downloadBackup(): Promise<void> {
  await go("Backups");
  const [download] = await Promise.all([page.waitForEvent("download"), press(page, "Download")]);
  await download.saveAs(join(fleet.root, "registry.backup"));
  await expectNotice("The backup is downloaded; keep it secret");
}

/** A killed host is reported, and login works without a quorum. */
async function killHosts(): Promise<void> {
  await go("Overview");
  await waitForText(page, "4 of 4");
  const { voters } = (await agents[0].get("/muster/v1/status")).json.registry as { voters: string[] };
  const first = agents.slice(1).find(({ name }) => voters.includes(name));
  const killedMs = performance.now();
  await first?.stop("SIGKILL");
  await heading(page, new RegExp(`${first?.name}.* not responding`));
  console.log(`the page said so after ${Math.round(performance.now() - killedMs)} ms`);
  await waitForText(
    page.getByRole("banner").getByRole("status"),
    new RegExp(`${first?.name}.* not responding`),
  );
  const lost = page
    .getByRole("listitem")
    .filter({ has: page.getByText(`Host ${first?.name} is down`, { exact: true }) });
  await lost.getByText(`What to do on ${first?.name}`).click();
  await press(lost, "Copy the command");
  await waitForText(lost.getByRole("status"), "Copied");
  expect(await page.evaluate("navigator.clipboard.readText()")).toBe("systemctl restart muster");
  await auditPage(page, "overview-trouble", VIEW_VARIANTS);

  await Promise.all(agents.slice(1).map((agent) => agent.stop("SIGKILL")));
  await heading(page, "The cluster has no quorum");
  await press(page, "Log out");
  await logIn(page, ADMIN);
  await heading(page, "The cluster has no quorum");
  await agents[0].stop("SIGKILL");
  await waitForText(page.getByRole("alert"), "host-1 has not responded since");
}

/** A new host recovers the cluster from the downloaded backup. */
async function recoverFromBackup(): Promise<void> {
  const agent = await fleet.add();
  await agent.start();
  const other = await browser.open(agent.url);
  await other.getByRole("radio", { name: "Recover" }).check();
  await other.getByLabel("Backup file").fill(join(fleet.root, "registry.backup"));
  await waitForText(other, "prod.example.com will be restored to its state");
  await auditPage(other, "recover");
  await press(other, "Recover the cluster");
  await heading(other, "Log in to muster");
  await logIn(other, ADMIN);
  await waitForText(other.getByRole("banner"), "prod.example.com");
  await other.close();
}

test.runIf(IS_EXTENDED)(
  "a cluster with a database is created, lost and recovered in the browser",
  async () => {
    onTestFinished(closePageAndAgents);
    await startAgents();
    page = await browser.open(agents[0].url);
    await createCluster();
    await joinByCommand();
    await createAndSwitchDatabase();
    await switchByKeyboard();
    await downloadBackup();
    await killHosts();
    await recoverFromBackup();
  },
);

describe.skipIf(CHROMIUM === null)("in a running cluster", () => {
  beforeAll(async () => {
    await startAgents();
    await formCluster(agents);
    await untilLevelRaised();
    await new MusterCommand(agents[0]).databases("create", "shop", "--replicas", "3");
    page = await browser.open(agents[0].url);
    await logIn(page, ADMIN);
    await waitForText(page, "4 of 4");
  });
  afterAll(closePageAndAgents);

  test("a version can be applied and rolled back, and user-supplied markup is escaped", async () => {
    const zones = async () => (await agents[0].get("/api/v1/zone")).text;
    const before = (await agents[0].get("/api/v1/version")).json.data.version as number;
    // Managed databases alone need no topology.
    expect(await page.getByRole("link", { name: "Topology" }).count()).toBe(0);
    expect((await agents[1].post("/api/v1/zone", { name: MARKUP })).json.status).toBe(true);
    await go("Topology");
    await waitForText(page, `Zone ${MARKUP}`);
    await auditPage(page, "configuration");
    await press(page, "Apply");
    await confirm("Apply");
    await expectNotice("The changes are applied");
    await waitForText(page, `Version ${before + 1}`);
    expect(await zones()).toContain(MARKUP);

    await press(
      page.getByRole("listitem").filter({ has: page.getByText(`Version ${before}`, { exact: true }) }),
      "Roll back",
    );
    await confirm("Roll back");
    await expectNotice(`Rolled back to topology version ${before}`);
    await waitForText(page, `rollback to version ${before}`);
    expect(await zones()).not.toContain(MARKUP);
  });

  test("applying a version that removes a database requires accepting the data loss", async () => {
    const before = (await agents[0].get("/api/v1/version")).json.data.version as number;
    expect((await agents[0].post("/api/v1/clean/cfg?database=shop", undefined)).status).toBe(200);
    await go("Topology");
    await press(page, "Apply");
    const dialog = page.getByRole("dialog");
    await waitForText(dialog, "Database shop is removed without a backup");
    await auditPage(page, "loss");
    await confirm("Apply");
    await focused(dialog.getByLabel("I accept this loss")).waitFor();
    await confirm("Cancel");
    const { json } = await agents[0].post(`/api/v1/version/${before}/rollback`, undefined);
    expect(json.data.version).toBe(before + 1);
  });

  test("a scaling group can be resized, and an instance's console shows its output", async () => {
    await new MusterCommand(agents[0]).runJson(
      "scaling-groups",
      "create",
      "web",
      "--image",
      "web",
      "--size",
      "2",
      "--max",
      "6",
    );
    await go("Instances");
    await waitForText(page, "2 of 2 running");
    await auditPage(page, "instances");
    await go("Applications");
    await follow(/^web Running/);
    await page.getByRole("img", { name: /^Instances over time: \d to 2/ }).waitFor();
    await press(page, "Resize");
    await page.getByRole("dialog").getByLabel("Instances").fill("1");
    await waitForText(page.getByRole("dialog"), /^Instance .* is deleted with its directory/);
    await page.getByRole("dialog").getByLabel("Instances").fill("3");
    await confirm("Resize");
    await expectNotice("web is resized");
    await page.getByRole("img", { name: /^Instances over time: \d to 3/ }).waitFor();
    await auditPage(page, "scaling-group");
    await page.getByRole("listitem").filter({ hasText: "Running" }).getByRole("link").first().click();
    await press(page, "Open console");
    await waitForText(page.getByRole("log", { name: /^Console of/ }), MARKUP);
    await auditPage(page, "instance");
  });

  test("a remote host's page shows charts and round-trip times, and a drain is undone with one click", async () => {
    await go("Overview");
    await waitForText(page, "4 of 4");
    await auditPage(page, "overview", VIEW_VARIANTS);
    const { leader } = (await agents[0].get("/muster/v1/status")).json.registry;
    const { name } = leader === agents[1].name ? agents[2] : agents[1];
    await follow(new RegExp(`^${name}`));
    await page.getByRole("img", { name: /^Memory in use over time: \d+%/ }).waitFor();
    await waitForText(page.getByRole("table"), /\d ms/);
    await auditPage(page, "host", VIEW_VARIANTS);
    await press(page, "Drain");
    await confirm("Drain");
    await expectNotice(`${name} is drained`);
    await go("Overview");
    await waitForText(page, `${name} is drained`);
    await press(page, "Put back in service");
    await expectNotice(`${name} is back in service`);
    await page.getByText(`${name} is drained`).waitFor({ state: "detached" });
  });

  test("the services, jobs, audit and backups pages work", async () => {
    await go("Services");
    await waitForText(page, "4 of 4 up");
    await auditPage(page, "services");
    await new MusterCommand(agents[0]).runJson(
      "services",
      "disable",
      "test.cluster",
      "--binary",
      "muster-agent",
    );
    await go("Overview");
    await press(page, "Enable");
    await expectNotice("Service group test.cluster is enabled");
    await page.getByText("Service group test.cluster is disabled").waitFor({ state: "detached" });
    await go("Jobs");
    await waitForText(page, /^Create database/);
    await auditPage(page, "jobs");
    await follow(/^Create database/);
    await waitForText(page, /^Job \d+, by/);
    await auditPage(page, "job");
    await go("Audit");
    await waitForText(page, `${ADMIN.username} via host-1`);
    await auditPage(page, "audit");
    await go("Databases");
    await follow(/^shop/);
    await waitForText(page, "3 of 3");
    await press(page, "Back up now");
    await expectNotice("shop is backed up");
    await go("Backups");
    await waitForText(page, /\d backups?/);
    await auditPage(page, "backups");
  });

  test("a viewer gets no action buttons, and is logged out when deleted", async () => {
    const eve = { username: "eve", password: "only looking around" };
    await go("Users");
    await press(page, "Add user");
    await page.getByLabel("Name").fill(eve.username);
    await page.getByLabel("Password").fill(eve.password);
    await confirm("Add user");
    await expectNotice("The user is added");
    await waitForText(page, "Viewers");
    await auditPage(page, "users");

    const other = await browser.open(`${agents[1].url}/#/users`);
    await logIn(other, { ...eve, password: "wrong" });
    await waitForText(other, "Incorrect username or password.");
    await auditPage(other, "login");
    await logIn(other, eve);
    await waitForText(other, "Viewers");
    expect(await other.getByRole("main").getByRole("button").allTextContents()).toEqual(["Create token"]);
    await press(page, "Delete");
    await confirm("Delete");
    await expectNotice("eve is deleted");
    await heading(other, "Log in to muster");
    await other.close();
  });
});
