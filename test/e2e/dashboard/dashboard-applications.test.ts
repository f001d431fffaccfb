import { writeFile } from "node:fs/promises";
import { join } from "node:path";

import type { Page } from "playwright-core";
import { afterAll, afterEach, beforeAll, describe, expect, test } from "vitest";

import {
  auditPage,
  CHROMIUM,
  logIn,
  nextNotice,
  press,
  TestBrowser,
  waitForText,
} from "#test/support/clients/browser.ts";
import { call } from "#test/support/clients/http-client.ts";
import { MusterCommand } from "#test/support/clients/muster-command.ts";
import { ADMIN, formCluster, TestFleet, type AgentProcess } from "#test/support/fleet/agent-processes.ts";
import { freePorts } from "#test/support/fleet/free-port.ts";

// Tests the pages of an application that a manifest describes, with real agents, load balancers and a database.

const VIEWS = ["light", "dark-360"] as const;
const MARKUP = "<img src=x onerror=alert(1)>";
const APP = `#!/usr/bin/python3
import os, sys, time, http.server as web
theme = os.environ.get("THEME")
if sys.argv[1:]:
    print("sent 12 invoices ${MARKUP}")
    sys.exit(0 if sys.argv[1] == "invoices" else 3)
if theme == "theme-broken":
    sys.exit("cannot load the templates")
print("\\x1b[32mlistening\\x1b[0m ${MARKUP}", flush=True)
class Shop(web.BaseHTTPRequestHandler):
    def do_GET(self):
        time.sleep(0.03)
        self.send_response(500 if self.path == "/fail" else 200)
        self.end_headers()
        self.wfile.write(theme.encode())
    def log_message(self, *all):
        pass
web.ThreadingHTTPServer((os.environ["INSTANCE_ADDRESS"], int(os.environ["PORT"])), Shop).serve_forever()
`;

describe.skipIf(CHROMIUM === null)("an application in the dashboard", () => {
  const stack = new AsyncDisposableStack();
  const agents: AgentProcess[] = [];
  let fleet: TestFleet;
  let agent: AgentProcess;
  let browser: TestBrowser;
  let page: Page;
  let port: number;

  async function apply(theme: string, update = "min_healthy_s: 1") {
    const file = join(fleet.root, "muster.yaml");
    await writeFile(
      file,
      `
databases:
  orders: { memory: 256M }
images:
  shop: { file: app.py }
  tool: { command: [/bin/true] }
scaling_groups:
  web:
    image: shop
    size: 2
    memory: 64M
    port: ${port}
    health: /health
    update: { ${update} }
    env: { THEME: ${theme}, REDIS_URL: { database: orders } }
tasks:
  invoices: { image: shop, command: [/run/image/app.py, invoices], schedule: "0 3 29 2 *", time_zone: Europe/Berlin }
  export: { image: shop, command: [/run/image/app.py, export] }
  unrelated: { image: tool }
`,
    );
    return new MusterCommand(agent).run("apply", "-f", file);
  }
  const release = async (theme: string) => expect(await apply(theme)).toMatchObject({ code: 0, err: "" });
  const get = (at: AgentProcess, path = "/") => call(`http://${at.address}:${port}${path}`);
  const go = (route: string) => page.goto(`${agent.url}/#/${route}`);
  const card = (title: string | RegExp) =>
    page.locator("section").filter({ has: page.getByRole("heading", { level: 2, name: title }) });
  const row = (text: string | RegExp) => page.getByRole("listitem").filter({ hasText: text });

  beforeAll(async () => {
    fleet = stack.use(await TestFleet.create({ env: { MUSTER_TRIAL: "on" } }));
    for (let n = 1; n <= 3; n += 1) agents.push(await fleet.add());
    for (const one of agents) one.env["MUSTER_BALANCER_LISTEN"] = one.address;
    [agent] = agents as [AgentProcess];
    await Promise.all(agents.map((one) => one.start()));
    await formCluster(agents);
    port = await freePorts(agent.address, 1);
    await writeFile(join(fleet.root, "app.py"), APP, { mode: 0o755 });
    await release("theme-1");
    browser = stack.use(await TestBrowser.start());
    page = await browser.open(agent.url);
    await logIn(page, ADMIN);
    await page.getByRole("navigation").waitFor();
  });
  afterAll(() => stack.disposeAsync());
  afterEach(() => expect(browser.errors.splice(0)).toEqual([]));

  test("a database shows its memory limit and its backup schedule, and needs no topology", async () => {
    await go("databases/orders");
    const statistics = page.getByRole("region", { name: "Statistics" });
    expect(await statistics.innerText()).toMatch(/Memory limit\s+256 MiB[^]*scheduled daily/);
    expect(await page.getByRole("navigation").innerText()).not.toContain("Topology");
    await auditPage(page, "application-database", VIEWS);
    await go("configuration");
    await page.getByRole("heading", { level: 1, name: "Database topology" }).waitFor();
  });

  test("the menu leads to a group, with its variables' names and without the policy behind its port", async () => {
    await page.getByRole("navigation").getByRole("link", { name: "Applications" }).click();
    const tile = page.getByRole("link", { name: /^web Running/ });
    await tile.waitFor();
    await auditPage(page, "applications", VIEWS);
    await tile.click();
    const names = page.getByRole("list", { name: "Names of the variables" });
    await names.waitFor();
    expect(await names.getByRole("listitem").allTextContents()).toEqual(["REDIS_URL", "THEME"]);
    expect(await page.getByRole("main").innerText()).not.toMatch(/Policies|balance\b|theme-1/);
  });

  test("requests and errors are added up over all load balancers", async () => {
    await go("applications/web");
    const totals = async () => {
      const [, requests, errors] =
        /(\d+) requests? and (\d+) errors?/.exec(await card("Traffic").innerText()) ?? [];
      return [Number(requests), Number(errors)] as const;
    };
    for (const one of agents) for (const path of ["/", "/", "/", "/fail"]) await get(one, path);
    await expect.poll(totals, { timeout: 60_000 }).toEqual([12, 3]);
    await page.getByRole("img", { name: /^Memory over time: .*\d MiB$/ }).waitFor();
    await page.getByRole("img", { name: /^Response time over time: .*\d ms$/ }).waitFor();
    await auditPage(page, "application", VIEWS);
  });

  test("a rollout shows its progress, a failed one its reason, and any release can be restored", async () => {
    await go("applications/web");
    const second = release("theme-2");
    await page.getByRole("progressbar", { name: "Rollout" }).waitFor();
    await waitForText(card(/^Rolling out release 2/), /[01] of 2 instances ready/);
    await auditPage(page, "application-rollout");
    await second;
    await page.getByRole("progressbar").waitFor({ state: "detached" });
    await release("theme-3");
    expect(await apply("theme-broken")).toMatchObject({ code: 1 });
    await waitForText(row("Release 4"), /exited with code 1/);
    await waitForText(row("Release 3"), "Live");
    await waitForText(row("Release 2"), "Variable THEME");
    expect(await page.getByRole("main").innerText()).not.toContain("theme-");
    // The page has followed the log through the releases, and a new visit finds the removed instance too.
    for (const isNewVisit of [false, true]) {
      if (isNewVisit) await page.reload();
      await waitForText(card("Log"), /^web-\d+ cannot load the templates$/);
      await waitForText(card("Log"), new RegExp(`^web-\\d+ listening ${MARKUP.replaceAll(/[()]/g, ".")}$`));
    }
    await auditPage(page, "application-releases", VIEWS);

    await press(row("Release 1"), "Roll back");
    await auditPage(page, "application-rollback");
    await page.getByRole("dialog").locator("button.primary[aria-disabled=false]").click();
    expect(await nextNotice(page)).toBe("web runs release 1 again");
    await waitForText(row("Release 5"), "Live");
    expect((await get(agent)).text).toBe("theme-1");
  });

  test("a group lists the tasks of its image, which can be run, and whose runs have logs", async () => {
    const runNow = async (name: string) => {
      await press(card("Tasks").getByRole("listitem").filter({ hasText: name }), "Run now");
      await press(page.getByRole("dialog"), "Run now");
      expect(await nextNotice(page)).toBe(`A run of ${name} is started`);
    };
    await go("applications/web");
    await waitForText(row("invoices"), /^0 3 29 2 \* \(Europe\/Berlin\) · next run in \d/);
    expect(await card("Tasks").getByRole("link").allTextContents()).toEqual(["export", "invoices"]);
    await runNow("invoices");
    await runNow("export");
    await waitForText(row(/^invoices/), "Succeeded");
    await waitForText(row(/^export/), /Last run .*code 3/);
    await go("applications");
    await waitForText(row("unrelated"), "No runs yet");
    await auditPage(page, "applications-tasks", VIEWS);
    await runNow("export");
    await page.getByRole("link", { name: "export" }).click();
    await waitForText(row(/^Run 2/), "Failed");
    await waitForText(card("Log of run 2"), `sent 12 invoices ${MARKUP}`);
    await press(row(/^Run 1/), "Log");
    await waitForText(card("Log of run 1"), "sent 12 invoices");
    await auditPage(page, "task", VIEWS);
  });

  test("a deployer is created and edited, and learns at its login what to use instead", async () => {
    const ci = { username: "ci", password: "a long password" };
    const dialog = page.getByRole("dialog");
    const edit = async (change: () => Promise<unknown>) => {
      await press(row(/^ci/), "Edit");
      await change();
      await press(dialog, "Edit");
      expect(await nextNotice(page)).toBe("ci is updated");
    };
    await go("users");
    await press(page, "Add user");
    await dialog.getByLabel("Name").fill(ci.username);
    await dialog.getByLabel("Password").fill(ci.password);
    await dialog.getByLabel("Role").selectOption("deployer");
    await dialog.getByLabel("Scaling groups").fill("web\n api ");
    await auditPage(page, "deployer-form", VIEWS);
    await press(dialog, "Add user");
    expect(await nextNotice(page)).toBe("The user is added");
    await edit(() => dialog.getByLabel("Tasks").fill("invoices"));
    await waitForText(card("Deployers"), "Scaling groups: api, web · Tasks: invoices");
    await auditPage(page, "deployer-users", VIEWS);

    const own = await browser.open(agent.url);
    const notice = own.getByRole("heading", { name: "Deployers use the command line" });
    await logIn(own, ci);
    await notice.waitFor();
    await auditPage(own, "deployer-login", VIEWS);
    await edit(() => dialog.getByLabel("Role").selectOption("viewer"));
    await own.reload();
    await own.getByRole("navigation").waitFor();
    await edit(() => dialog.getByLabel("Role").selectOption("deployer"));
    await notice.waitFor();
    await press(own, "Log out");
    await own.getByRole("heading", { name: "Log in to muster" }).waitFor();
    await own.context().close();
  });
});
