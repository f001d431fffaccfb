import { readFile, writeFile } from "node:fs/promises";
import { request as httpRequest } from "node:http";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";

import { afterAll, beforeAll, expect, test, vi } from "vitest";
import { parse } from "yaml";

import type { ScalingGroupDetail } from "#shared/contract/scaling-groups.ts";
import type { Issue } from "#shared/model/issues.ts";
import { isReconciled } from "#shared/registry/queries/reconciled-groups.ts";
import { decodeState } from "#shared/registry/snapshot-codec.ts";
import { SUPPORTED_LEVEL } from "#shared/registry/rules-level.ts";
import { MusterCommand } from "#test/support/clients/muster-command.ts";
import {
  AUTH,
  formCluster,
  MAIN,
  TestFleet,
  untilVoters,
  type AgentProcess,
} from "#test/support/fleet/agent-processes.ts";
import { ReleasedAgent } from "#test/support/fleet/released-agent.ts";

import { expectAgreement, expectNoDivergence, makeLeader, untilLevel } from "./upgrade-helpers.ts";

// Tests that the scaling groups of 0.4.0 pass to the reconciler without a restart or a failed request, and that the
// CLI and the files of 0.4.0 keep working.

const LONG = { timeout: 60_000, interval: 200 };
/** The load balancer ports of `web` and `api`. */
const PORTS = [8080, 8081] as const;
const GROUPS = ["web", "api", "store", "heat"] as const;
/** Responds with its release and secret, or at /pid with its process ID. */
const SERVER = `
import os, http.server as web
class Answer(web.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        release = os.environ.get("OSP_RELEASE", "first") + os.environ.get("OSP_KEY", "")
        self.wfile.write((str(os.getpid()) if self.path == "/pid" else release).encode())
    do_POST = do_GET
    def log_message(self, *all):
        pass
print("serving", flush=True)
web.ThreadingHTTPServer(("", int(os.environ["PORT"])), Answer).serve_forever()
`;
const MANIFEST = `
scaling_groups:
  idle: { image: web, size: 2, memory: 64M }
  store: { image: web, size: 2, memory: 64M, disks: [1M] }
  api:
    image: web
    size: 3
    memory: 64M
    env: { OSP_RELEASE: api, OSP_KEY: { secret: key } }
    policies:
      heal:
        type: senlin.policy.health
        version: "1.1"
        properties:
          detection: { detection_modes: [{ type: NODE_STATUS_POLLING }] }
          recovery: { actions: [{ name: RECREATE }] }
      balance:
        type: senlin.policy.loadbalance
        version: "1.3"
        properties: { vip: { protocol_port: 8081 } }
`;

const stack = new AsyncDisposableStack();
let agents: AgentProcess[];
/** The agents in the order of their upgrade. The second is the load balancer, and the CLI's agent. */
let [first, second, third] = [] as unknown as [AgentProcess, AgentProcess, AgentProcess];
let oldCli: MusterCommand;
let files: { readonly manifest: string; readonly export: string };

beforeAll(async () => {
  const released = stack.use(await ReleasedAgent.unpack("0.4.0"));
  const images = [{ name: "web", command: ["/usr/bin/python3", "-c", SERVER] }];
  const env = { MUSTER_IMAGES: JSON.stringify(images) };
  const fleet = stack.use(await TestFleet.create({ main: released.main, env }));
  [first, second, third] = [await fleet.add(), await fleet.add(), await fleet.add()];
  agents = [first, second, third];
  second.env["MUSTER_BALANCER_LISTEN"] = second.address;
  await Promise.all(agents.map((agent) => agent.start()));
  await formCluster(agents);
  await untilLevel(agents, 4);
  oldCli = new MusterCommand(second, released.cli);
  files = { manifest: join(fleet.root, "manifest.yaml"), export: join(fleet.root, "export.yaml") };
});
afterAll(() => stack.disposeAsync());

/** Runs a command, by default with the CLI of 0.4.0, and returns its output. It must succeed. */
async function muster(line: string, cli = oldCli): Promise<string> {
  const { code, out, err } = await cli.run(...line.split(" "));
  expect(code, `muster ${line}: ${out}${err}`).toBe(0);
  return out;
}

function request(url: string, method = "GET"): Promise<string> {
  return new Promise((resolve) => {
    httpRequest(url, { method, agent: false, timeout: 20_000 }, (response) => {
      let body = "";
      response.on("data", (chunk: Buffer) => (body += String(chunk)));
      response.on("close", () => resolve(response.statusCode === 200 ? body : `HTTP ${response.statusCode}`));
    })
      .on("error", (error) => resolve(error.message))
      .end();
  });
}

/** Returns the distinct responses of both load balancers during `work`. Clients POST, which is never repeated. */
async function responsesDuring(work: () => Promise<unknown>): Promise<string[]> {
  const responses = new Set<string>();
  const done = new AbortController();
  const clients = PORTS.map(async (port) => {
    while (!done.signal.aborted) {
      responses.add(await request(`http://${second.address}:${port}`, "POST"));
      await sleep(20);
    }
  });
  await work().finally(() => done.abort());
  await Promise.all(clients);
  return [...responses].toSorted();
}

async function groupOf(name: string): Promise<ScalingGroupDetail> {
  return (await second.get(`/muster/v1/elastic-clusters/${name}`)).json;
}

/** Waits until the groups are complete, and returns each instance's name, UUID and process ID. */
function processesOf(...names: readonly string[]): Promise<string[]> {
  return vi.waitFor(async () => {
    const groups = await Promise.all(names.map((name) => groupOf(name)));
    for (const { name, status, size, running_count } of groups)
      expect([name, status, running_count]).toEqual([name, "active", size]);
    const lines = groups
      .flatMap(({ instances }) => instances)
      .map(async ({ name, instance, address }) => {
        const pid = await request(`http://${address}/pid`);
        expect(pid).toMatch(/^\d+$/);
        return `${name} ${instance} ${pid}`;
      });
    return (await Promise.all(lines)).toSorted();
  }, LONG);
}

/** Returns what the Senlin API shows, without the fields that health checks update. */
async function senlinObjects(): Promise<unknown> {
  const list = async (path: string, key = path) =>
    (await second.get(`/clustering/v1/${path}`)).json[key] as Record<string, unknown>[];
  const bindings = GROUPS.map((name) => list(`clusters/${name}/policies`, "cluster_policies"));
  const settled = async (path: string) =>
    (await list(path)).map(({ status_reason: _reason, updated_at: _at, ...rest }) => rest);
  return {
    profiles: await list("profiles"),
    policies: await list("policies"),
    bindings: await Promise.all(bindings),
    clusters: await settled("clusters"),
    nodes: await settled("nodes"),
  };
}

async function reconciledGroups(): Promise<string[]> {
  const { text } = await second.get("/muster/v1/backup");
  const { scalingGroups } = decodeState(text.slice(text.indexOf("\n") + 1));
  return [...scalingGroups.values()].flatMap((one) => (isReconciled(one) ? one.name : [])).toSorted();
}

async function secretIssues(agent: AgentProcess): Promise<Issue[]> {
  const issues = (await agent.get("/muster/v1/issues")).json.issues as Issue[];
  return issues.filter(({ kind }) => kind === "instance_secret_outdated");
}

async function setKey(secret: string): Promise<void> {
  const { status, text } = await second.call("/muster/v1/secrets/key", {
    method: "PUT",
    body: { secret },
    auth: AUTH,
  });
  expect(status, text).toBe(200);
}

async function upgrade(agent: AgentProcess): Promise<void> {
  expect(await agent.stop()).toBe(0);
  agent.main = MAIN;
  await agent.start();
  await untilVoters(agents, agents.length);
  await processesOf(...GROUPS);
}

async function createGroups(): Promise<void> {
  await muster(
    "scaling-groups create web --image web --size 3 --memory 64M --port 8080 --health-path /health --heal",
  );
  await setKey("-a");
  await writeFile(files.manifest, MANIFEST);
  await muster(`apply -f ${files.manifest}`);
  const spec = { type: "muster.instance", version: "1.0", properties: { system: "web", memory: 64 } };
  const profile = await second.post("/clustering/v1/profiles", { profile: { name: "p", spec } });
  expect(profile.status, profile.text).toBe(201);
  const cluster = { name: "heat", profile_id: "p", desired_capacity: 1 };
  const created = await second.post("/clustering/v1/clusters", { cluster });
  expect(created.status, created.text).toBe(202);
  await vi.waitFor(async () => {
    const responses = PORTS.map((port) => request(`http://${second.address}:${port}`));
    expect(await Promise.all(responses)).toEqual(["first", "api-a"]);
  }, LONG);
}

/** Replaces the secret while only `first` is upgraded, so that agents of 0.4.0 get its new reports. */
async function expectOutdatedSecretOnFirst(): Promise<void> {
  const { name, instance } = (await groupOf("api")).instances.find(({ host }) => host === first.name) ?? {};
  const record = join(first.dir, "instances", String(instance), "started.json");
  await vi.waitFor(async () => expect(await readFile(record, "utf8")).toContain("digest"), LONG);
  await setKey("-b");
  const summary = `Instance ${name} runs with an outdated value of secret key`;
  await vi.waitFor(async () => expect(await secretIssues(first)).toMatchObject([{ summary }]), LONG);
}

async function expectLogsFromOlderHosts(): Promise<void> {
  const { instances } = await groupOf("api");
  expect(instances.map(({ host }) => host)).toContain(second.name);
  const lines = (await muster("logs api", new MusterCommand(first))).trim().split("\n");
  expect(lines.toSorted()).toEqual(instances.map(({ name }) => `${name} | serving`).toSorted());
}

async function changeWhileMixed(): Promise<void> {
  await muster("scaling-groups update web --env OSP_RELEASE=second");
  await makeLeader(first);
  await muster("scaling-groups resize web 2");
}

async function expectOldFilesChangeNothing(): Promise<void> {
  for (const cli of [oldCli, new MusterCommand(second)])
    for (const file of Object.values(files)) {
      const out = await muster(`apply -f ${file}`, cli);
      expect(out).toContain("nothing to change");
      expect(out).toContain("outdated value of secret key; run `muster scaling-groups restart api`");
    }
  expect(parse(await muster("export"))).toEqual(parse(await readFile(files.export, "utf8")));
}

async function expectOldCommandsWork(): Promise<void> {
  const release = () => request(`http://${second.address}:${PORTS[0]}`);
  expect(await muster("scaling-groups show web")).toContain(`${second.address}:${PORTS[0]}`);
  await muster("scaling-groups update web --env OSP_RELEASE=third");
  expect(await release()).toBe("third");
  const name = expect.stringMatching(/^web-\d+$/);
  expect((await groupOf("web")).instances).toMatchObject([{ name }, { name }]);
  await muster("scaling-groups rollback web");
  expect(await release()).toBe("second");
  await muster("scaling-groups resize web 3");
  expect(await processesOf("web")).toHaveLength(3);
}

/** Runs the advisory's command for two groups, and waits until their hosts have dropped the leases. */
async function chooseDefaults(): Promise<void> {
  const advice = async () =>
    ((await second.get("/muster/v1/issues")).json.issues as Issue[]).filter(
      ({ kind }) => kind === "elastic_inherited_behavior",
    );
  for (const { subject, command } of await advice())
    if (subject === "idle" || subject === "web")
      await muster(command.replace(/^muster /, ""), new MusterCommand(second));
  await vi.waitFor(async () => {
    expect((await advice()).map(({ subject }) => subject)).toEqual(["api", "store"]);
    const leases = agents.map(({ dir }) => readFile(join(dir, "instances", "leases"), "utf8"));
    // Those of `api` and of the Senlin cluster remain. Instances with local disks have none.
    expect((await Promise.all(leases)).join("").trim().split("\n")).toHaveLength(4);
  }, LONG);
}

/** Kills all agents until the fenced instances have stopped. Processes from 0.4.0 in the other groups go on. */
async function expectServiceWithoutAgents(): Promise<void> {
  const addressesOf = async (name: string) => (await groupOf(name)).instances.map(({ address }) => address);
  const pidsAt = (addresses: readonly (string | null)[]) =>
    Promise.all(addresses.map((address) => request(`http://${address}/pid`)));
  const [native, fenced] = [
    await addressesOf("idle"),
    [...(await addressesOf("heat")), ...(await addressesOf("api"))],
  ];
  const before = await pidsAt(native);
  await Promise.all(agents.map((agent) => agent.stop("SIGKILL")));
  await vi.waitFor(
    async () => expect((await pidsAt(fenced)).filter((pid) => /^\d+$/.test(pid))).toEqual([]),
    LONG,
  );
  expect(await pidsAt(native)).toEqual(before);
  expect(await request(`http://${second.address}:${PORTS[0]}`)).toBe("second");
}

test("groups of 0.4.0 pass to the reconciler without a restart or a failed request", async () => {
  await createGroups();
  const untouched = await processesOf("api", "store", "heat");
  const responses = await responsesDuring(async () => {
    const created = await processesOf("web");
    await upgrade(first);
    expect(await processesOf("web")).toEqual(created);
    await expectOutdatedSecretOnFirst();
    await expectLogsFromOlderHosts();
    await changeWhileMixed();
    // An agent of 0.4.0 responds here, and counts an instance only if it has accepted its report.
    expect(await processesOf("api", "store", "heat")).toEqual(untouched);
    const [updated, shown] = [await processesOf("web"), await senlinObjects()];
    await writeFile(files.export, await muster("export"));

    for (const agent of [second, third]) await upgrade(agent);
    await untilLevel(agents, SUPPORTED_LEVEL);
    await vi.waitFor(
      async () => expect(await reconciledGroups()).toEqual(["api", "idle", "store", "web"]),
      LONG,
    );
    await expectOldFilesChangeNothing();
    expect(await senlinObjects()).toEqual(shown);
    expect(await processesOf("web")).toEqual(updated);

    await expectOldCommandsWork();
    expect(await processesOf("api", "store", "heat")).toEqual(untouched);
    // The other hosts were upgraded after the secret had changed, so they cannot know what their instances got.
    expect(await secretIssues(third)).toMatchObject([{ subject: "api", hosts: [first.name] }]);
    expect((await oldCli.run("status")).out).toContain("muster scaling-groups restart api");
    await muster("scaling-groups restart api", new MusterCommand(second));
    expect(await secretIssues(third)).toEqual([]);
  });
  expect(responses).toEqual(["api-a", "api-b", "first", "second", "third"]);
  expect(await reconciledGroups()).not.toContain("heat");
  await expectAgreement(agents);
  expectNoDivergence(agents);
  await chooseDefaults();
  await expectServiceWithoutAgents();
});
