import type { Locator, Page } from "playwright-core";
import { createClient } from "redis";
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, onTestFinished, test } from "vitest";

import type { Service } from "#shared/contract/services.ts";
import type { InstanceDetail } from "#shared/contract/workloads.ts";
import type { ScalingGroupDetail } from "#shared/contract/scaling-groups.ts";
import {
  auditPage,
  CHROMIUM,
  focused,
  logIn,
  nextNotice,
  press,
  TestBrowser,
  waitForText,
} from "#test/support/clients/browser.ts";
import { call } from "#test/support/clients/http-client.ts";
import { MusterCommand } from "#test/support/clients/muster-command.ts";
import {
  ADMIN,
  formCluster,
  TestFleet,
  untilJobSucceeds,
  type AgentProcess,
} from "#test/support/fleet/agent-processes.ts";
import { freePorts } from "#test/support/fleet/free-port.ts";
import {
  CONTAINER_COMMAND,
  CONTAINER_SKIP_REASON,
  makeRootArchive,
} from "#test/support/instances/container-image.ts";
import { GUEST_MIB, makeGuest, VM_SKIP_REASON } from "#test/support/instances/vm-guest.ts";

// Tests an operator's routine work in the dashboard, on a cluster of three real agents.

const serverOf = (release: string) => ({
  name: release,
  command: [
    process.execPath,
    "-e",
    `require("http").createServer((_, out) => out.end("${release} " + process.env.OSP_GREETING)).listen(process.env.PORT)`,
  ],
});

describe.skipIf(CHROMIUM === null)("in the dashboard", () => {
  const stack = new AsyncDisposableStack();
  const agents: AgentProcess[] = [];
  let agent: AgentProcess;
  let cli: MusterCommand;
  let browser: TestBrowser;
  let page: Page;

  beforeAll(async () => {
    const fleet = stack.use(await TestFleet.create());
    const images = [
      serverOf("blue"),
      serverOf("green"),
      { name: "idle", command: ["/bin/sleep", "infinity"] },
      ...(CONTAINER_SKIP_REASON === null
        ? [{ name: "box", image: makeRootArchive(fleet.root), command: CONTAINER_COMMAND }]
        : []),
      ...(VM_SKIP_REASON === null ? [{ name: "small", ...(await makeGuest(fleet.root)) }] : []),
    ];
    const env = { MUSTER_IMAGES: JSON.stringify(images), MUSTER_DATABASE_BACKUP_INTERVAL_H: "0" };
    for (let n = 1; n <= 3; n += 1) agents.push(await fleet.add(env));
    [agent] = agents as [AgentProcess];
    agent.env["MUSTER_BALANCER_LISTEN"] = agent.address;
    await Promise.all(agents.map((one) => one.start()));
    await formCluster(agents);
    cli = new MusterCommand(agent);
    await cli.databases("create", "shop", "--replicas", "3", "--durability", "fast");
    browser = stack.use(await TestBrowser.start());
    page = await browser.open(agent.url);
    await logIn(page, ADMIN);
    await waitForText(page, "3 of 3");
  });
  afterAll(() => stack.disposeAsync());
  // A reload discards the notices and dialogs that a failed test has left.
  beforeEach(async () => {
    await page.reload();
  });
  afterEach(() => expect(browser.errors.splice(0)).toEqual([]));

  const go = (route: string, at = page) => at.goto(`${agent.url}/#/${route}`);
  const dialog = () => page.getByRole("dialog");
  const row = (text: string | RegExp) => page.getByRole("listitem").filter({ hasText: text });
  const runJob = async (path: string, body?: object) =>
    untilJobSucceeds(agent, await agent.post(`/muster/v1/${path}`, body));
  const read = async <T>(path: string) => (await agent.get(`/muster/v1/${path}`)).json as T;

  /** Opens an action's dialog and fills in its fields, by label. A list's option is chosen by its value. */
  async function open(label: string, fields: Record<string, string> = {}, within: Page | Locator = page) {
    await press(within, label);
    for (const [name, value] of Object.entries(fields)) {
      const field = dialog().getByLabel(name, { exact: true });
      const isList = (await field.evaluate(({ tagName }: { tagName: string }) => tagName)) === "SELECT";
      await (isList ? field.selectOption(value) : field.fill(value));
    }
  }
  const submit = () => dialog().locator("button.primary[aria-disabled=false]").click();
  async function confirm(notice: string): Promise<void> {
    await submit();
    expect(await nextNotice(page)).toBe(notice);
  }
  async function expectJobs(...titles: readonly string[]): Promise<void> {
    await go("jobs");
    for (const name of titles) await page.getByRole("link", { name, exact: true }).first().waitFor();
  }
  const untilServed = (address: string, text: string) =>
    agent.until(`serves ${text}`, async () => (await call(`http://${address}/`)).text === text);
  async function createInstance(Name: string, fields: Record<string, string>): Promise<InstanceDetail> {
    onTestFinished(async () => {
      await cli.runJson("instances", "delete", Name, "--force");
    });
    await go("instances");
    await waitForText(page, "Defined in the settings");
    await open("Create instance", { Name, ...fields });
    await confirm("The instance is created");
    await waitForText(row(Name), "Running");
    return read<InstanceDetail>(`instances/${Name}`);
  }

  test("a program is created with the given resources and variables", async () => {
    const fields = {
      Image: "idle",
      Memory: "192M",
      Host: "host-2",
      "Environment variables": "OSP_A=b=c\n\nOSP_D=",
    };
    expect(await createInstance("worker", fields)).toMatchObject({
      kind: "process",
      memory_mb: 192,
      host: "host-2",
      env: { OSP_A: "b=c", OSP_D: "" },
    });
    await open("Create instance", { Name: "other", Image: "idle", "Environment variables": "FORGOTTEN" });
    await submit();
    await focused(dialog().locator("textarea:invalid")).waitFor();
    await auditPage(page, "create-instance", ["light", "dark-360"]);
    await press(dialog(), "Cancel");
  });

  test.skipIf(CONTAINER_SKIP_REASON !== null)("a container is created", async () => {
    expect(await createInstance("box1", { Image: "box" })).toMatchObject({ kind: "container" });
  });

  test.skipIf(VM_SKIP_REASON !== null)(
    "a VM is created, backed up and restored, also after its deletion",
    async () => {
      const { uuid } = await createInstance("vm1", { Image: "small", Memory: `${GUEST_MIB}M`, Disk: "1G" });
      await go("instances/vm1");
      await press(page, "Back up now");
      expect(await nextNotice(page)).toBe("vm1 is backed up");
      // The guest has no use in this test, and would take two minutes to stop while it boots.
      const stop = () => runJob("instances/vm1/stop", { grace_s: 0 });
      await stop();
      await open("Restore");
      await waitForText(dialog().locator(".note.warn"), /vm1/);
      await confirm("vm1 is restored");
      await auditPage(page, "vm");
      await expectJobs("Back up instance vm1", "Restore instance vm1");

      await cli.runJson("instances", "delete", "vm1", "--force");
      await go("backups");
      await open("Restore", {}, page.locator("section").filter({ hasText: /Instance vm1.*Deleted/ }));
      await confirm("vm1 is restored");
      expect((await read<InstanceDetail>("instances/vm1")).uuid).not.toBe(uuid);
      await stop();
    },
  );

  test("adding an image under an existing name makes a new version", async () => {
    await go("instances");
    for (const argument of ["1", "2 3"]) {
      await open("Add image", { Name: "app", Command: `/bin/echo\n${argument}` });
      await confirm("The image is added");
    }
    await waitForText(page, "app, version 2");
    const { images } = await read<{ images: object[] }>("images");
    expect(images.at(-1)).toMatchObject({ id: "app+2", command: ["/bin/echo", "2 3"] });
  });

  test("a scaling group is created behind a load balancer", async () => {
    const port = await freePorts(agent.address, 1);
    const address = `${agent.address}:${port}`;
    await go("applications");
    await open("Create scaling group", {
      Name: "web",
      Instances: "1",
      Image: "blue",
      "Environment variables": "OSP_GREETING=hello",
      "Load balancer port": String(port),
      "Health check path": "/",
    });
    await dialog().getByLabel("Replace instances that fail").check();
    await confirm("The scaling group is created");
    await untilServed(address, "blue hello");
    await go("instances");
    await waitForText(page, /^in web$/);
    await go("applications");
    await page.getByRole("link", { name: /^web Running/ }).click();
    await waitForText(page.getByRole("definition"), address);
    await waitForText(page, "Recovers instances that fail");
    const [first] = (await read<ScalingGroupDetail>("elastic-clusters/web")).instances;
    await waitForText(page, `blue · ${first?.address} · on ${first?.host}`);
    await auditPage(page, "scaling-group", ["light", "dark-360"]);
    await cli.runJson("scaling-groups", "delete", "web", "--force");
  });

  test("a scaling group is rolled out, with its variables kept, and rolled back", async () => {
    const address = async () =>
      (await read<ScalingGroupDetail>("elastic-clusters/api")).instances[0]?.address ?? "";
    await cli.runJson("scaling-groups", "create", "api", "--image", "blue", "--env", "OSP_GREETING=hello");
    await go("elastic/api");
    await open("Roll out", { Image: "green", "Environment variables": "OSP_OTHER=1" });
    expect(await page.locator("button", { hasText: "Roll back" }).count()).toBe(0);
    await confirm("api is rolled out");
    await untilServed(await address(), "green hello");
    await waitForText(page.getByRole("definition"), "green");
    await page.getByRole("img", { name: /^Instances over time/ }).waitFor();
    await open("Roll back", {}, page.locator(".page-head"));
    await waitForText(dialog(), "return in batches to blue");
    await confirm("api is rolled back");
    await untilServed(await address(), "blue hello");
    await expectJobs("Create scaling group api", "Change scaling group api", "Roll back scaling group api");
    await cli.runJson("scaling-groups", "delete", "api", "--force");
  });

  test("a dialog loses only what it listed, and lists the new losses after a refusal", async () => {
    await runJob("elastic-clusters", { name: "pool", image: "idle", size: 1 });
    await go("applications");
    await page.getByRole("link", { name: /^pool/ }).first().click();
    await open("Resize", { Instances: "0" });
    const listed = dialog().getByText(/is deleted with its directory/);
    await listed.waitFor();
    await waitForText(dialog(), /^This changes the cluster \S+\.$/);
    await runJob("elastic-clusters/pool/resize", { size: 2 });
    await submit();
    await waitForText(dialog().getByRole("alert"), /changed since the plan was shown/);
    await listed.nth(1).waitFor();
    await confirm("pool is resized");
  });

  test("a database is restored after a warning", async () => {
    const onPrimary = async (...command: string[]) => {
      const { nodes, user, password } = await cli.databases("show", "shop");
      const client = createClient({
        url: `redis://${nodes[0]?.address}`,
        username: user ?? "",
        password: password ?? "",
      });
      await client.connect();
      return client.sendCommand(command).finally(() => client.destroy());
    };
    await go("databases/shop");
    await press(page.locator(".page-head"), "Back up now");
    expect(await nextNotice(page)).toBe("shop is backed up");
    await onPrimary("SET", "later", "1");
    await open("Restore");
    await waitForText(dialog().locator(".note.warn"), /shop/);
    await confirm("shop is restored");
    expect(await onPrimary("GET", "later")).toBeNull();
    await expectJobs("Create database shop", "Back up database shop", "Restore database shop");
  });

  test("a new database is a service under its name until it is deleted, and returns from its backup", async () => {
    const { replicaset } = await cli.databases("create", "cache", "--replicas", "2");
    await go("services");
    const card = page.locator("section").filter({ hasText: "Database cache" });
    await waitForText(card, "2 of 2 up");
    await card.getByRole("button", { name: "Disable" }).waitFor();
    expect(await cli.runJson("services", "disable", "cache")).toMatchObject({
      name: replicaset,
      disabled: true,
    });
    expect((await cli.run("services", "enable", replicaset)).out).toBe("cache (redis) is enabled\n");
    await runJob("databases/cache/backup");
    await cli.runJson("databases", "delete", "cache", "--force");
    await agent.until("its services are gone", async () =>
      (await read<{ services: Service[] }>("services")).services.every(({ name }) => name !== "cache"),
    );
    await go("backups");
    await open(
      "Restore",
      {},
      page.locator("section").filter({ hasText: "unnamed database cache" }).getByRole("listitem").first(),
    );
    await confirm("The database is restored");
    await cli.runJson("databases", "delete", "cache", "--force");
  });

  test("a drain moves the primary and the instances, and is undone", async () => {
    const primary = async () =>
      (await cli.databases("show", "shop")).nodes.find((one) => one.takes_writes)?.host;
    const host = (await primary()) ?? "";
    await createInstance("mover", { Image: "idle", Host: host });
    await go(`hosts/${host}`);
    await waitForText(page, "mover");
    await open("Drain");
    await waitForText(dialog().locator(".note.warn"), /mover/);
    await confirm(`${host} is drained`);
    expect([await primary(), (await read<InstanceDetail>("instances/mover")).host]).not.toContain(host);
    await press(page.locator(".page-head"), "Put back in service");
    expect(await nextNotice(page)).toBe(`${host} is back in service`);
    await expectJobs(`Drain host ${host}`, `Put host ${host} in service`);
    await go("audit");
    await page.getByRole("heading", { name: "Audit" }).waitFor();
    await waitForText(page, `Drain host ${host}`);
    expect((await cli.run("jobs")).out).toContain(`Drain host ${host}`);
  });

  test("a setting is changed, refused if invalid, unset and rolled back", async () => {
    const stored = async () => (await read<{ settings: object[] }>("settings")).settings;
    const setting = { scope: "host host-2", key: "service_down_s", value: 77 };
    await go("settings");
    await open("Change", { Value: "soon", For: setting.scope }, row(/^service_down_s/));
    await submit();
    await waitForText(dialog().getByRole("alert"), /service_down_s/i);
    await dialog().getByLabel("Value").fill("77");
    await confirm("service_down_s is set");
    expect(await stored()).toEqual([setting]);
    await page.getByLabel("Host to show").selectOption("host-2");
    await waitForText(row(/^service_down_s 77/), "Set for this host");
    await auditPage(page, "settings", ["light", "dark-360"]);
    await open("Unset");
    await confirm("service_down_s is unset");
    expect(await stored()).toEqual([]);
    await open("Roll back to this");
    await confirm("The settings of revision 1 are restored");
    expect(await stored()).toEqual([setting]);
  });

  test("a login token needs the password, is shown once, and can be revoked", async () => {
    await go("users");
    await open("Create token", { Purpose: "deploys", "Your password": "wrong" });
    await submit();
    await waitForText(dialog().getByRole("alert"), "Incorrect password");
    await dialog().getByLabel("Your password").fill(ADMIN.password);
    await confirm("The token is created");
    const token = await page.locator(".copy code").innerText();
    const statusWithToken = async () =>
      (await agent.call("/muster/v1/users", { headers: { authorization: `Bearer ${token}` } })).status;
    expect(await statusWithToken()).toBe(200);
    await page.reload();
    await open("Revoke", {}, row("deploys"));
    expect(`${await page.content()}${agent.output}`).not.toContain(token);
    await confirm("The token is revoked");
    expect(await statusWithToken()).toBe(401);
  });

  test.each([
    ["operator", ["Back up now", "Drain", "Resize", "Restart"]],
    ["viewer", []],
  ])("the role %s gets only the buttons that it may use", async (role, allowed) => {
    const user = { username: role, password: "a long password" };
    await agent.post("/muster/v1/users", { name: role, password: user.password, role });
    await runJob("elastic-clusters", { name: role, image: "idle", size: 0 });
    await runJob("databases/shop/backup");
    const own = await browser.open(agent.url);
    onTestFinished(() => own.context().close());
    await logIn(own, user);
    await own.getByRole("navigation").waitFor();
    const buttons = new Set<string>();
    for (const [route, loaded] of [
      ["instances", "Defined in the settings"],
      ["applications", "Scaling groups"],
      [`elastic/${role}`, "No load balancer"],
      ["backups", "Database shop"],
      ["hosts/host-1", "Hardware"],
      ["settings", role === "operator" ? "data_dir" : "History"],
    ] as const) {
      // A scaling group's page offers a rollout only once it has the images.
      const images = route.startsWith("elastic/") ? own.waitForResponse(/\/images$/) : null;
      await go(route, own);
      await (await images)?.finished();
      await waitForText(own, loaded);
      await own.locator("[aria-busy]").first().waitFor({ state: "detached" });
      for (const text of await own.getByRole("main").getByRole("button").allTextContents()) buttons.add(text);
    }
    buttons.delete("Make leader");
    expect([...buttons].toSorted()).toEqual(allowed);
  });
});
