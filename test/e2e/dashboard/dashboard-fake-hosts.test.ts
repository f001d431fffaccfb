import { spawn } from "node:child_process";
import { Duplex } from "node:stream";

import type { Page } from "playwright-core";
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, test } from "vitest";

import { MeshConsoles } from "#agent/instances/console-relay.ts";
import type { HostReport } from "#agent/ports/membership.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { Member } from "#shared/registry/records/member.ts";
import { GanetiCluster } from "#test/contract/ganeti/ganeti-fixture.ts";
import {
  CHROMIUM,
  focused,
  auditPage,
  nextNotice,
  press,
  waitForText,
  setViewport,
  tabTo,
  TestBrowser,
} from "#test/support/clients/browser.ts";
import { seedFacts, SELF_PEER } from "#test/support/fakes/fake-api.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import {
  addShardedCluster,
  reportSharding,
  routerWith,
  storageWith,
} from "#test/support/fakes/sharded-cluster.ts";

// Tests dashboard scenarios that are costly with real agents: lost disks, a serial login, 300 hosts. The API, rules and
// registry are real; host reports are fake.

const TICK_MS = 50;
const PASSWORD = "hunter2ü";
/** A fake login script, run on a pseudo-terminal to behave like a serial console. */
const LOGIN = String.raw`
  stty cols 80 rows 24
  printf '\033]0;title\007booting 10%%\rbooting done\n[\033[1;32m OK \033[0m] <b>up</b>\nlogin: '
  read -r user; stty -echo; printf 'Password: '; read -r password; stty echo; echo
  [ "$user:$password" = "root:${PASSWORD}" ] && PS1='ready> ' exec bash --norc`;

/** The current test's resources. */
let stack: AsyncDisposableStack;
let cluster: GanetiCluster;
let browser: TestBrowser;
let url: string;
let page: Page;

async function serialPort(): Promise<Duplex> {
  const env = { PATH: process.env["PATH"], SHELL: "/bin/sh", TERM: "vt220", LANG: "C.UTF-8", HISTFILE: "" };
  const child = spawn("script", ["--quiet", "--command", LOGIN, "/dev/null"], { env });
  stack.defer(() => void child.kill("SIGKILL"));
  const port = Duplex.from({ readable: child.stdout, writable: child.stdin });
  return port.once("end", () => port.destroy());
}

beforeAll(async () => {
  if (CHROMIUM !== null) browser = await TestBrowser.start();
});
afterAll(() => browser?.[Symbol.asyncDispose]());

beforeEach(async ({ skip, onTestFinished }) => {
  skip(CHROMIUM === null, "needs Chromium, which .ci/setup installs");
  stack = new AsyncDisposableStack();
  onTestFinished(() => stack.disposeAsync());
  const transport = { self: SELF_PEER, onRequest: () => undefined } as never;
  const consoles = stack.use(new MeshConsoles({ transport, clock: new FakeClock(), connect: serialPort }));
  cluster = stack.use(await GanetiCluster.start({ consoles }));
  const { app, clock } = cluster.api;
  stack.adopt(
    setInterval(() => clock.advanceSync(TICK_MS), TICK_MS),
    clearInterval,
  );
  await app.ready();
  url = await app.listen({ host: "127.0.0.1", port: 0 });
  const spec = { __version__: 1, mode: "create", name: "web", os: "dummy+one", pnode: "node1", nics: [{}] };
  const body = { ...spec, disk_template: "diskless", disks: [] };
  const { answer: response } = await cluster.request({
    method: "POST",
    path: "/2/instances",
    user: "writer",
    body,
  });
  const ended = await cluster.job(response);
  expect(ended.answer, ended.text).toMatchObject({ status: "success" });
});
afterEach(() => expect(browser?.errors.splice(0) ?? []).toEqual([]));

async function logIn(user: string, password: string): Promise<Page> {
  const at = await browser.open(url);
  stack.defer(() => at.context().close());
  await at.getByLabel("User").fill(user);
  await at.getByLabel("Password").fill(password);
  await press(at, "Log in");
  await at.getByRole("navigation").waitFor();
  return at;
}

const web = () => [...cluster.api.registry.state.instances.values()][0] as Instance;
const issuesRegion = (at = page) => at.getByRole("region", { name: "Issues" });

test("the databases page shows shards, routers and vshard's alerts, and follows a move", async () => {
  const { api } = cluster;
  addShardedCluster(api);
  page = await logIn("admin", "secret");
  await page.getByRole("navigation").getByRole("link", { name: "Databases" }).click();
  await page.getByText("300 buckets writable").waitFor();
  reportSharding(api, "n1", storageWith(1, 98, { sending: 2 }));
  reportSharding(api, "n3", "down");
  reportSharding(api, "r", routerWith({ available_rw: 200, unreachable: 100 }, "UNREACHABLE_MASTER"));
  api.clock.advanceSync(5000);
  for (const text of [
    "Sending 2",
    "98 buckets",
    "Weight 1 · target 100 · it has no writable primary",
    "100 buckets unreachable",
    "About UNREACHABLE_MASTER",
  ])
    await page.getByText(text).waitFor();
  await auditPage(page, "sharding");
});

test("the volumes page follows the state of each volume", async () => {
  const { registry } = cluster.api;
  const submit = (command: Command) => registry.submit(command, { by: "agent" });
  const host = SELF_PEER;
  for (const [name, replicas] of [
    ["uploads", 2],
    ["cache", 1],
  ] as const) {
    await submit({
      type: "volume.create",
      id: name,
      name,
      size: 2048,
      grows: replicas === 2,
      replicas,
      host,
    });
    await submit({ type: "volume.made", id: name, host });
  }
  await submit({ type: "volume.mirror", id: "uploads", host, epoch: 0, to: "12D3KooWnode2" });
  page = await logIn("admin", "secret");
  await page.getByRole("navigation").getByRole("link", { name: "Volumes" }).click();
  for (const text of ["Resyncing", "One copy"]) await page.getByText(text, { exact: true }).waitFor();
  const epoch = registry.state.volumes.get("uploads")?.replica?.epoch ?? 0;
  await submit({ type: "volume.caught_up", id: "uploads", host, epoch, state: "equal" });
  await page.getByText("Two copies", { exact: true }).waitFor();
  await auditPage(page, "volumes");
});

describe("an issue's remedy", () => {
  const jobs = () => [...cluster.api.registry.state.jobs.values()].map(({ ops }) => ops[0]?.name);

  function loseDisks(): void {
    const { membership } = cluster.api;
    const report = membership.view(SELF_PEER).report as Required<HostReport>;
    const instances = report.instances.instances.map((one) => ({ ...one, lost: ["disk"] }));
    membership.receive({ ...report, instances: { ...report.instances, instances } });
  }

  async function rebuild(): Promise<void> {
    await press(page, "Rebuild with empty disks");
    await page.getByLabel("I accept this loss").check();
    await press(page.getByRole("dialog"), "Rebuild with empty disks");
  }

  beforeEach(async () => {
    page = await logIn("admin", "secret");
    loseDisks();
  });

  test("is shown as a command to all users, and as a button to authorized users", async () => {
    await cluster.api.addViewer();
    await issuesRegion().getByText("What to do").click();
    const tree = await issuesRegion().ariaSnapshot();
    expect(tree.replace(/time: .*/, "time")).toMatchInlineSnapshot(`
      "- region "Issues":
        - list:
          - listitem:
            - text: Critical
            - paragraph:
              - link "Disks of instance web are missing on node1.gnt.test":
                - /url: "#/instances/web"
              - text: ·
              - time
            - paragraph: The instance cannot start without its disks.
            - group:
              - text: What to do
              - paragraph: "Mount or restore the disks; the instance then starts automatically. If they are permanently lost, rebuild the instance with EMPTY disks:"
              - code: muster instances rebuild web
              - button "Copy the command"
              - status
            - button "Rebuild with empty disks""
    `);
    const viewer = await logIn("eve", "look");
    await issuesRegion(viewer).getByText("What to do").click();
    await waitForText(issuesRegion(viewer), "muster instances rebuild web");
    expect(await issuesRegion(viewer).getByRole("button").count()).toBe(1);
    await viewer.close();
  });

  test("requires confirmation if it loses data, then runs its jobs in order", async () => {
    const before = jobs();
    await press(page, "Rebuild with empty disks");
    await waitForText(page.getByRole("dialog"), "Their data is permanently lost");
    await auditPage(page, "remedy");
    await page.keyboard.press("Enter");
    await page.getByRole("dialog").waitFor({ state: "detached" });
    expect(jobs()).toEqual(before);

    await rebuild();
    expect(await nextNotice(page)).toBe("web has new disks");
    expect(jobs().slice(before.length)).toEqual([
      "OP_INSTANCE_SHUTDOWN",
      "OP_INSTANCE_RECREATE_DISKS",
      "OP_INSTANCE_STARTUP",
    ]);
    await issuesRegion().waitFor({ state: "detached" });
    await focused(page.getByRole("main")).waitFor();
  });

  test("stops at the first failed job and shows the error", async () => {
    const before = jobs();
    // Stub out the stop request, so that recreating the running instance's disks fails.
    await page.route(`${url}/muster/v1/instances/*/stop*`, (route) => route.fulfill({ json: { job: 1 } }), {
      times: 1,
    });
    await rebuild();
    await waitForText(page.getByRole("dialog").getByRole("alert"), /Cannot recreate the disks of/);
    expect(jobs().slice(before.length)).toEqual(["OP_INSTANCE_RECREATE_DISKS"]);
    await press(page, "Cancel");
  });

  test("reports a failure even after its issue has left the list", async () => {
    await page.route(`${url}/muster/v1/instances/*/rebuild*`, async (route) => {
      await issuesRegion().waitFor({ state: "detached" });
      await route.fulfill({ status: 502, json: { message: "no room" } });
    });
    await rebuild();
    expect(await nextNotice(page)).toBe("Rebuild with empty disks failed: no room");
  });
});

test("a user can log in on a VM's serial console", async () => {
  cluster.api.registry.state.instances.set(web().uuid, { ...web(), kind: "vm" });
  page = await logIn("admin", "secret");
  await page.goto(`${url}/#/instances/web`);
  await press(page, "Open console");
  const { keyboard } = page;
  const screen = page.getByRole("log", { name: "Console of web" });
  const line = (text: string) => screen.locator("div").getByText(text, { exact: true }).first().waitFor();
  const prompt = () => screen.locator("div:last-child").getByText("ready>", { exact: true }).waitFor();
  const keys = page.getByRole("textbox", { name: "Console input" });
  await focused(keys).waitFor();
  await line("login:");
  expect(await screen.locator("div").allTextContents()).toEqual([
    "booting done",
    "[ OK ] <b>up</b>",
    "login:  ",
  ]);
  expect(await screen.locator(".good.bold").textContent()).toBe(" OK ");

  // Delay the first keystroke's request until all keys are typed, to check that their order is preserved.
  const typed = Promise.withResolvers<void>();
  let isFirst = true;
  await page.route(/consoles\/[^?]+$/, async (route) => {
    if (isFirst) {
      isFirst = false;
      await typed.promise;
    }
    await route.continue();
  });
  await keyboard.type("roox");
  await keyboard.press("Backspace");
  await keyboard.type("t");
  typed.resolve();
  await line("login: root");
  await keyboard.press("Enter");
  await line("Password:");
  await keyboard.type(PASSWORD);
  expect(await keys.inputValue()).toBe("");
  await keyboard.press("Enter");
  await line("ready>");
  expect(await page.content()).not.toContain("hunter");

  await keyboard.type("(echo sleeps; exec sleep 999)\n");
  await line("sleeps");
  await keyboard.press("Control+c");
  await prompt();
  await page.evaluate("navigator.clipboard.writeText('echo ended $?\\n')");
  await keyboard.press("Control+v");
  await line("ended 130");
  await prompt();
  for (const key of ["ArrowUp", "ArrowLeft", "ArrowLeft", "b", "y", "Space", "Enter"])
    await keyboard.press(key);
  await line("ready> echo ended by $?");
  await line("ended by 0");
  await prompt();
  await auditPage(page, "console", ["dark-360"]);

  await keyboard.press("Control+d");
  await waitForText(page.getByRole("alert"), "The instance stopped");
  await tabTo(page.getByRole("button", { name: "Close console" }), "Shift+Tab");
});

describe("with 300 hosts", () => {
  const ZONES = { "hall-10": 40, "hall-2": 80, "hall-1": 100, "hall-3": 65, "edge <b>": 12 };

  beforeEach(async () => {
    const { registry, membership } = cluster.api;
    const { members, instances } = registry.state;
    instances.clear();
    const like = members.get(SELF_PEER) as Member;
    const facts = seedFacts();
    for (const rack_id of Object.entries(ZONES).flatMap(([zone, n]) => Array<string>(n).fill(zone))) {
      const uid = members.size + 1;
      const [peer, name] = [`12D3KooW${uid}`, `h${uid}.dc.example.com`];
      const drained = uid === 130 && ({ outOfService: "drained" } as const);
      const addr = `10.1.${uid >> 8}.${uid & 255}`;
      members.set(peer, { ...like, peer, name, uid, uuid: `u-${uid}`, addr, rack_id, ...drained });
      const memory_free = Math.round(facts.static.memory_total * (0.25 + ((uid * uid * 37) % 61) / 100));
      const hostIssues = uid === 50 ? [{ kind: "behind", of: "", why: "", since: 0 }] : [];
      const live = { ...facts.live, memory_free };
      membership.receive({
        peer,
        name,
        facts: { ...facts, live },
        apiUrls: [],
        meshAddrs: [],
        troubles: hostIssues,
      });
      if (uid > 240 && uid <= 260) membership.setLiveness(peer, "dead");
    }
    page = await logIn("admin", "secret");
    await waitForText(page, "280 of 300");
    await waitForText(issuesRegion(), "19 similar issues");
  });

  const zone = (name: string) => page.getByRole("toolbar", { name: `Hosts: ${name}`, exact: true });
  const height = () => page.evaluate<number>("document.documentElement.scrollHeight / innerHeight");

  test("the overview fits one large screen, or fewer than five small ones", async () => {
    expect(await page.getByRole("heading", { level: 2 }).allTextContents()).toEqual([
      "edge <b>",
      "hall-1",
      "hall-2",
      "hall-3",
      "hall-10",
      "No zone",
    ]);
    await waitForText(page.getByRole("banner").getByRole("status"), "20 hosts in hall-3 are not responding");
    expect(await page.locator(".cells > a").count()).toBe(300);
    expect(await zone("hall-3").getByRole("link", { name: /Down$/ }).count()).toBe(20);
    await waitForText(page, "h50.dc.example.com · Needs attention");
    await auditPage(page, "crowd", ["light-360", "dark-2560"]);
    await setViewport(page, "dark-2560");
    expect(await height()).toBe(1);
    await setViewport(page, "light-360");
    expect(await height()).toBeLessThan(5);
  });

  test("issues of one kind are collapsed so that other kinds stay visible", async () => {
    const summaries = () => issuesRegion().getByRole("link").allTextContents();
    expect(await summaries()).toEqual([
      "Host h241.dc.example.com is down",
      "Host h50.dc.example.com lags behind the registry",
      "Host h130.dc.example.com is drained",
    ]);
    await press(page, "19 similar issues");
    await waitForText(issuesRegion(), "Host h260.dc.example.com is down");
    await press(page, "19 similar issues");
  });

  test("each zone is a single tab stop, and search filters hosts by state", async () => {
    const { keyboard } = page;
    const search = page.getByRole("searchbox", { name: "Find hosts" });
    await tabTo(search);
    for (const key of ["Tab", "Tab", "End", "ArrowLeft"]) await keyboard.press(key);
    expect(await focused(zone("hall-1").getByRole("link")).ariaSnapshot()).toMatch(
      /^- link "h222.dc.example.com · Up · memory \d+%"/,
    );
    await tabTo(search, "Shift+Tab");
    await keyboard.type("HALL-1 drained");
    await waitForText(page.getByRole("main").getByRole("status"), "1 of 300 hosts");
    await keyboard.press("Tab");
    await keyboard.press("Enter");
    await focused(page.getByRole("main", { name: "h130.dc.example.com" })).waitFor();
  });
});
