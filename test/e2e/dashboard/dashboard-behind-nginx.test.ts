import { execFileSync } from "node:child_process";
import { join } from "node:path";

import type { Page } from "playwright-core";
import { afterAll, afterEach, beforeAll, describe, expect, onTestFinished, test } from "vitest";

import { firstProgram } from "#agent/host/programs/find-program.ts";
import {
  CHROMIUM,
  logIn,
  nextNotice,
  press,
  TestBrowser,
  waitForText,
} from "#test/support/clients/browser.ts";
import { call } from "#test/support/clients/http-client.ts";
import { MusterCommand } from "#test/support/clients/muster-command.ts";
import { ADMIN, AUTH, TestFleet, type AgentProcess } from "#test/support/fleet/agent-processes.ts";
import { freePorts } from "#test/support/fleet/free-port.ts";
import { WebServer } from "#test/support/instances/nginx-server.ts";
import { blocksIn, readPage } from "#test/support/manual/doc-commands.ts";

// Tests the dashboard behind a real nginx, which is configured as the manual says.

const HAS_PROGRAMS = CHROMIUM !== null && (await firstProgram(["nginx"])) !== null;
const IMAGES = [{ name: "echo", command: ["/bin/sh", "-c", "echo it runs; exec sleep infinity"] }];

describe.skipIf(!HAS_PROGRAMS)("behind nginx", () => {
  const stack = new AsyncDisposableStack();
  let browser: TestBrowser;
  let agent: AgentProcess;
  let origin: string;

  beforeAll(async () => {
    const fleet = stack.use(await TestFleet.create({ env: { MUSTER_IMAGES: JSON.stringify(IMAGES) } }));
    [agent] = (await fleet.startCluster(1)) as [AgentProcess];
    browser = stack.use(await TestBrowser.start());
    const address = `${fleet.net.address(2)}:${await freePorts(fleet.net.address(2), 1)}`;
    origin = `https://${address}`;
    const [key, certificate] = [join(fleet.root, "key.pem"), join(fleet.root, "certificate.pem")];
    const request = "req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -subj /CN=proxy".split(" ");
    execFileSync("openssl", [...request, "-keyout", key, "-out", certificate], { stdio: "ignore" });
    const documented = blocksIn(readPage("DASHBOARD"), "nginx")
      .join()
      .replace("https://10.0.0.1:9443", agent.url);
    expect(documented).toContain(agent.url);
    const nginx = new WebServer(join(fleet.root, "nginx"), address);
    stack.defer(() => nginx.signal("SIGKILL"));
    await nginx.start(`
      listen ${address} ssl; ssl_certificate ${certificate}; ssl_certificate_key ${key};
      ${documented}
      location /buffered/ { proxy_pass ${agent.url}/; proxy_ignore_headers X-Accel-Buffering; }`);
    await agent.until(
      "nginx responds",
      async () => (await call(`${origin}/muster/muster/v1/health/live`)).status === 200,
    );
    await new MusterCommand(agent).runJson("instances", "create", "first", "--image", "echo");
  });
  afterAll(() => stack.disposeAsync());
  afterEach(() => expect(browser.errors.splice(0)).toEqual([]));

  /** Logs in, and returns the page with the paths that it requests. */
  async function openAt(path: string): Promise<{ page: Page; paths: string[] }> {
    const page = await browser.open(origin + path);
    onTestFinished(() => page.context().close());
    const paths: string[] = [];
    page.on("request", (request) => paths.push(new URL(request.url()).pathname));
    await logIn(page, ADMIN);
    await waitForText(page, "1 of 1");
    return { page, paths };
  }

  /** Needs a watched path, a write, a job's end and the console. */
  async function restartInstance(page: Page): Promise<void> {
    await page.getByRole("navigation").getByRole("link", { name: "Instances" }).click();
    await page.getByRole("link", { name: "first" }).click();
    await press(page, "Stop");
    await page.getByRole("dialog").locator("button.primary[aria-disabled=false]").click();
    expect(await nextNotice(page)).toBe("first is stopped");
    await press(page, "Start");
    expect(await nextNotice(page)).toBe("first is started");
    await press(page, "Open console");
    await waitForText(page.getByRole("log", { name: /^Console of/ }), "it runs");
  }

  test("under a path, the dashboard works on its event stream and requests nothing outside that path", async () => {
    const { page, paths } = await openAt("/muster");
    await restartInstance(page);
    await page.reload();
    await page.getByRole("heading", { level: 1, name: "first" }).waitFor();
    expect(await page.evaluate("document.querySelector('.brand img').decode().then(() => true)")).toBe(true);
    expect(paths.filter((one) => !/^\/muster\/(?:muster\/v1\/|$)/.test(one))).toEqual([]);
    expect(paths).not.toContain("/muster/muster/v1/live-snapshot");
  });

  test("if the proxy buffers the event stream anyway, the dashboard polls", async () => {
    const { page, paths } = await openAt("/buffered/");
    await restartInstance(page);
    expect(paths).toContain("/buffered/muster/v1/live-snapshot");
    expect(await page.getByRole("alert").count()).toBe(0);
    await agent.post("/muster/v1/users", { name: "ann", password: "added elsewhere", role: "viewer" });
    await page.getByRole("navigation").getByRole("link", { name: "Users" }).click();
    await waitForText(page, "Viewers");
    await agent.call("/muster/v1/users/ann", { method: "DELETE", auth: AUTH });
    await page.getByText("Viewers").waitFor({ state: "detached" });
  });

  test("a write from another site's page is still refused", async () => {
    const logInFrom = async (headers: Record<string, string>) =>
      (await call(`${origin}/muster/muster/v1/session`, { method: "POST", body: ADMIN, headers })).status;
    expect(await logInFrom({ origin, "sec-fetch-site": "same-origin" })).toBe(201);
    expect(await logInFrom({ origin: "https://other.example", "sec-fetch-site": "cross-site" })).toBe(403);
    expect(await logInFrom({ origin: "https://other.example" })).toBe(403);
  });
});
