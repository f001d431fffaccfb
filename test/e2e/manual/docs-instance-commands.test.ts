import { mkdir } from "node:fs/promises";
import { join } from "node:path";

import { afterAll, beforeAll, expect, test } from "vitest";

import {
  ADMIN,
  formCluster,
  TestFleet,
  untilCertified,
  type AgentProcess,
} from "#test/support/fleet/agent-processes.ts";
import { freePorts } from "#test/support/fleet/free-port.ts";
import { call } from "#test/support/clients/http-client.ts";
import {
  savingManifest,
  commandsOf,
  mentioned,
  printed,
  documentedSetting,
} from "#test/support/manual/doc-commands.ts";
import { terminalOn, runShellOn, runWithPassword } from "#test/support/host-shell.ts";

// Runs the guides to instances and applications on trial agents, which start images from the registry without systemd.
// VMs and containers are covered by test/package/systemd/vms-and-containers.test.ts.

let fleet: TestFleet;
let one: AgentProcess;

const runScript = (script: string) => runShellOn(one, script, fleet.root);
const instance = async (name: string) =>
  (await one.get(`/2/instances/${name}`)).json as { status: string; pnode: string; port?: number };

const untilRunning = (name: string) =>
  one.until(`${name} runs`, async () => (await instance(name)).status === "running");
const untilServed = (address: string, port: number | undefined) =>
  one.until(`port ${port} serves`, async () => (await call(`http://${address}:${port}/`)).status === 200);

beforeAll(async () => {
  fleet = await TestFleet.create();
  const shared = join(fleet.root, "shared");
  await mkdir(shared);
  const env = {
    MUSTER_IMAGES: JSON.stringify((documentedSetting("HOST-FILE", "images") as object[]).slice(0, 1)),
    MUSTER_TRIAL: "on",
    MUSTER_SHARED_PATH: shared,
  };
  [one] = [await fleet.add(env), await fleet.add(env)];
  await Promise.all(fleet.agents.map((agent) => agent.start()));
  await formCluster(fleet.agents);
  await untilCertified(fleet.agents);
  await runScript("muster ca > ca.pem");
});
afterAll(() => fleet[Symbol.asyncDispose]());

test("the quick start creates, shows, moves and stops an instance", async () => {
  const [create, show, watch, stop] = commandsOf(printed("INSTANCES", "muster apply"), 4);
  expect(await runScript(savingManifest("INSTANCES", "web1") + create)).toContain("vcpus: 1\n\n");
  await untilRunning("web1");
  const { pnode, port } = await instance("web1");
  expect(await runScript(show)).toMatch(new RegExp(`^host +${pnode}\nport +${port}$`, "m"));
  await untilServed(one.address, port);
  await using terminal = terminalOn(one, watch);
  await terminal.waitForOutput(/"GET \/ HTTP/);
  expect(await runScript(mentioned("muster instances"))).toMatch(
    new RegExp(`^web1 +running .* 256.0 MiB .* ${pnode}:${port} `, "m"),
  );
  await runScript(`${mentioned("muster instances move")} web1`);
  expect((await instance("web1")).pnode).not.toBe(pnode);
  await runScript(stop);
  await one.until("it is down", async () => (await instance("web1")).status === "ADMIN_down");
  await runScript("muster instances delete web1 --force");
});

test("an instance is created through the Ganeti API", async () => {
  const own = { "-u admin": `-u ${ADMIN.username}`, "https://HOST:9443": one.url };
  const command = printed("api/ganeti", "curl", own);
  const job = await runWithPassword(one, command, { password: ADMIN.password, cwd: fleet.root });
  await runScript(`muster jobs wait ${job}`);
  await untilRunning("web1");
  expect(await instance("web1")).toMatchObject({ "disk.sizes": [2048] });
  await runScript("muster instances delete web1 --force");
});

test("an instance gets an address from a network and disks on shared storage", async () => {
  await runScript(`${savingManifest("INSTANCES", "networks:", { site: "web" })}muster apply -f cluster.yaml`);
  expect(await instance("web2")).toMatchObject({ "nic.ips": ["10.1.0.2"] });
  await runScript(mentioned("muster instances allow sharedfile"));
  await runScript(
    "muster instances create far --image web --network lan --disk 1G --disk-template sharedfile --stopped",
  );
  expect(await instance("far")).toMatchObject({
    "nic.ips": ["10.1.0.3"],
    "nic.links": ["br0"],
    disk_template: "sharedfile",
  });
});

test("an application is served on every host's port", async () => {
  const port = await freePorts(one.address, 1);
  const saving = savingManifest("APPLICATIONS", "farm", { 8081: String(port) });
  expect(await runScript(saving + printed("APPLICATIONS", "muster apply"))).toMatch(
    /^farm-2 .*"GET \/ HTTP/m,
  );
  for (const { address } of fleet.agents) await untilServed(address, port);
});
