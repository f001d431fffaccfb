import { execFile } from "node:child_process";
import { mkdir, open, readFile, writeFile } from "node:fs/promises";
import { userInfo } from "node:os";
import { dirname, join } from "node:path";
import { promisify } from "node:util";

import { afterAll, beforeAll, beforeEach, describe, expect, onTestFinished, test } from "vitest";

import {
  formCluster,
  leaderOf,
  skewedClockEnv,
  TestFleet,
  untilCertified,
  untilVoters,
  type AgentProcess,
} from "#test/support/fleet/agent-processes.ts";
import { IS_EXTENDED } from "#test/support/extended.ts";
import { GanetiClient } from "#test/support/clients/ganeti-client.ts";
import { GANETI } from "#test/support/clients/ganeti-tools.ts";
import { commandsOf, mentioned, printed } from "#test/support/manual/doc-commands.ts";
import { runShellOn } from "#test/support/host-shell.ts";

// Runs Ganeti's client and htools (Debian: python3-ganeti-rapi, ganeti-htools) over TLS against a non-leader agent.

const run = promisify(execFile);
const LOGIN = { user: "operator", password: "made for tools" };
/** Ganeti users file with Windows line endings. The first line matches `LOGIN`. */
const USERS = `operator {HA1}5408ee762358b8a74b71c7afbf22ee7b write\r\ntool pw\r\n`;

const AUTH = `${LOGIN.user}:${LOGIN.password}`;

/** The images (Ganeti OS definitions) available to instances. */
const IMAGES = [
  { name: "idle", command: ["/bin/sleep", "100000"] },
  { name: "nothing", kind: "fake" },
];

let fleet: TestFleet;
let agents: AgentProcess[] = [];
/** Agent environment shared by all clusters. */
let settings: Record<string, string>;
/** The agent that receives the client's requests. Initially not the leader. */
let apiAgent: AgentProcess;
let client: GanetiClient;

async function startCluster(owner: TestFleet): Promise<AgentProcess[]> {
  const members = await Promise.all([1, 2, 3].map(() => owner.add(settings)));
  await Promise.all(members.map((agent) => agent.start()));
  await formCluster(members);
  await untilCertified(members);
  return members;
}

beforeAll(async () => {
  fleet = await TestFleet.create();
  const users = join(fleet.root, "users");
  await writeFile(users, USERS);
  const secret = join(fleet.root, "etc", "domain-secret");
  await mkdir(dirname(secret));
  const own = { "-o muster": `-o ${userInfo().username}`, "/etc/muster": dirname(secret) };
  const [draw, install] = commandsOf(printed("api/ganeti", "openssl", own), 3);
  await run("sh", ["-euc", `${draw}\n${install}`], { cwd: fleet.root });
  settings = {
    MUSTER_GANETI_USERS: users,
    MUSTER_GANETI_DOMAIN_SECRET: secret,
    MUSTER_IMAGES: JSON.stringify(IMAGES),
  };
  agents = await startCluster(fleet);
  const leader = await leaderOf(agents);
  apiAgent = agents.find((agent) => agent !== leader) as AgentProcess;
  client = new GanetiClient(apiAgent, LOGIN);
  // A second node group, which keeps instances off the host that receives the requests.
  await done("CreateGroup", ["spare"], { alloc_policy: "last_resort" });
  await done("AssignGroupNodes", ["spare", [apiAgent.name]]);
});

// Some tests restart agents or change the voters.
beforeEach(async () => {
  await untilVoters(agents, 3);
  for (const agent of agents)
    await agent.until("has a report from every host", async () => {
      const { status, json } = await agent.get("/2/nodes?bulk=1");
      return status === 200 && (json as { mtotal: number }[]).every(({ mtotal }) => mtotal > 0);
    });
});

afterAll(async () => {
  await using _fleet = fleet;
  await client[Symbol.asyncDispose]();
});

/** Runs a job and expects it to succeed. */
async function done(method: string, args: readonly unknown[], named: object = {}): Promise<void> {
  expect(await client.job(method, args, named), method).toMatchObject({ status: "success" });
}

async function makeLeader({ name }: AgentProcess): Promise<void> {
  await apiAgent.until("it takes over", async () => {
    const { status } = await apiAgent.call(`/2/nodes/${name}/role?force=1`, {
      method: "PUT",
      auth: AUTH,
      body: "master",
    });
    return status === 200;
  });
}

/** Returns the names of the voters, including the leader. */
async function voters(): Promise<string[]> {
  const { json } = await apiAgent.get("/muster/v1/members");
  const members = json.members as { name: string; role: string }[];
  return members.filter(({ role }) => role === "leader" || role === "voter").map(({ name }) => name);
}

test("the client reads every resource type", async () => {
  expect(await client.call("GetVersion")).toBe(2);
  expect(await client.call("GetInfo")).toMatchObject({ name: "test.cluster", candidate_pool_size: 10 });
  const names = ["host-1", "host-2", "host-3"];
  const nodes = (await client.call("GetNodes", [true])) as { name: string; mtotal: number }[];
  expect(nodes.map(({ name, mtotal }) => [name, mtotal > 100])).toEqual(names.map((name) => [name, true]));
  expect(await client.call("GetNodes")).toEqual(names);
  expect(((await client.call("GetGroups")) as string[]).toSorted()).toEqual(["default", "spare"]);
  for (const [method, ...args] of [["GetInstances", true], ["GetNetworks"], ["GetFilters"]])
    expect(await client.call(String(method), args), String(method)).toEqual([]);
  expect(await client.call("GetOperatingSystems")).toEqual(["idle", "nothing"]);
  const filter = ["=~", "name", "[12]$"];
  expect(await client.call("Query", ["node", ["name"], filter])).toMatchObject({
    data: [[[0, "host-1"]], [[0, "host-2"]]],
  });
  await expect(client.call("GetNode", ["host-9"])).rejects.toThrow("404 Not Found");
});

test("RedistributeConfig verifies the registry on all hosts", async () => {
  expect(await client.job("RedistributeConfig")).toMatchObject({ status: "success", opresult: [null] });
});

test("a tag added while a node was down is present when that node becomes the master", async () => {
  const master = await leaderOf(agents, apiAgent);
  const away = agents.find((agent) => agent !== master && agent !== apiAgent) as AgentProcess;
  await away.stop("SIGKILL");
  expect(await client.job("AddClusterTags", [["kept"]])).toMatchObject({ status: "success" });
  await away.start();
  await makeLeader(away);
  expect((await away.call("/2/tags", { auth: AUTH })).json).toEqual(["kept"]);
  expect(await client.job("DeleteClusterTags", [["kept"]])).toMatchObject({ status: "success" });
});

// By default, test/contract/ganeti/recorded.test.ts and test/e2e/cluster/cluster.test.ts cover this.
test.runIf(IS_EXTENDED)("a change is visible on every agent once its job has ended", async () => {
  const host = apiAgent.name;
  onTestFinished(async () => {
    await done("DeleteClusterTags", [["prod"]]);
    await done("AssignGroupNodes", ["spare", [host]]);
    await done("DeleteGroup", ["hall"]);
  });
  expect(await client.job("CreateGroup", ["hall"], { alloc_policy: "last_resort" })).toMatchObject({
    status: "success",
  });
  await client.job("AssignGroupNodes", ["hall", [host]]);
  await client.job("AddNodeTags", [host, ["ssd", "rack:b/3"]]);
  await client.job("AddClusterTags", [["prod"]]);
  for (const agent of agents) {
    const read = async (path: string) =>
      (await agent.call(`${path}?consistency=linearizable`, { auth: AUTH })).json;
    expect(await read("/2/groups/hall")).toMatchObject({ node_list: [host], alloc_policy: "last_resort" });
    expect([await read("/2/tags"), await read(`/2/nodes/${host}/tags`)]).toEqual([
      ["prod"],
      ["rack:b/3", "ssd"],
    ]);
  }
  const again = await client.job("CreateGroup", ["hall"]);
  expect(again).toMatchObject({
    status: "error",
    opresult: [["OpPrereqError", [expect.any(String), "already_exists"]]],
  });
});

/** Returns each instance's status and primary node, keyed by instance name. */
async function instances(): Promise<Record<string, { status: string; pnode: string }>> {
  const all = (await client.call("GetInstances", [true])) as {
    name: string;
    status: string;
    pnode: string;
  }[];
  return Object.fromEntries(all.map(({ name, ...one }) => [name, one]));
}

const SMALL = { beparams: { memory: 128, vcpus: 1 } };

/** Creates diskless instances, given as images by name, and `files.test` with a disk. Waits until all run. */
async function createInstances(diskless: Record<string, string>): Promise<void> {
  for (const [name, os] of Object.entries(diskless)) {
    const args = ["create", name, "diskless", [], [{}]];
    expect(await client.job("CreateInstance", args, { os, ...SMALL })).toMatchObject({
      status: "success",
      opresult: [[expect.stringContaining("host-")]],
    });
  }
  const disk = ["create", "files.test", "file", [{ size: "1G" }], [{}]];
  await done("CreateInstance", disk, { os: "idle", ...SMALL });
  await apiAgent.until("all are seen to run", async () =>
    Object.values(await instances()).every(({ status }) => status === "running"),
  );
  expect(Object.keys(await instances())).toHaveLength(Object.keys(diskless).length + 1);
}

async function deleteInstances(): Promise<void> {
  for (const one of Object.keys(await instances()))
    await done("DeleteInstance", [one], { shutdown_timeout: 2 });
  expect(await client.call("GetInstances")).toEqual([]);
}

describe("htools", () => {
  beforeAll(() => createInstances({ "web1.test": "idle", "web2.test": "idle", "db.test": "nothing" }));
  afterAll(deleteInstances);

  test.each<[tool: string, expectedOutput: RegExp, ...more: string[]]>([
    ["hinfo", /4 instances/],
    ["hcheck", /Cluster is healthy|rebalanc/i],
    ["hspace", /The cluster has 3 nodes/],
    // The `hspace` arguments that metrics exporters use.
    [
      "hspace",
      /HTS_ALLOC_INSTANCES=\d/,
      "--disk-template=file",
      "--standard-alloc=1024,128,1",
      "--machine-readable=yes",
    ],
    ["hbal", /node group: default/, "-G", "default"],
  ])("%s reads the cluster with its instances", async (tool, expectedOutput, ...more) => {
    const url = `https://tool:pw@${apiAgent.address}:${apiAgent.apiPort}`;
    const { stdout, stderr } = await run(tool, ["-m", url, ...more]);
    expect(`${stdout}${stderr}`).toMatch(expectedOutput);
    expect(`${stdout}${stderr}`, "what nodes have adds up").not.toContain("is missing");
  });
});

test("instance lifecycle operations succeed", async () => {
  const name = "web1.test";
  onTestFinished(deleteInstances);
  await createInstances({ [name]: "idle" });
  await done("ShutdownInstance", [name], { timeout: 2 });
  await apiAgent.until("it is down", async () => (await instances())[name]?.status === "ADMIN_down");
  await done("RenameInstance", [name, "web9.test"]);
  await done("ModifyInstance", ["web9.test"], { beparams: { memory: 256 }, osparams: { PORT: "80" } });
  await done("StartupInstance", ["web9.test"]);
  await done("RebootInstance", ["web9.test"], { reboot_type: "hard", shutdown_timeout: 2 });
  await done("AddInstanceTags", ["web9.test", ["front"]]);
  const { pnode } = (await instances())["web9.test"] as { pnode: string };
  await done("FailoverInstance", ["web9.test"]);
  await apiAgent.until("it runs elsewhere", async () => {
    const now = (await instances())["web9.test"];
    return now?.status === "running" && now.pnode !== pnode;
  });
  expect(await client.call("GetInstance", ["web9"])).toMatchObject({
    tags: ["front"],
    oper_ram: 256,
    custom_osparams: { PORT: "80" },
  });
  expect(await client.call("GetInstanceConsole", ["web9"])).toMatchObject({ kind: "ssh" });
  await done("GrowInstanceDisk", ["files.test", 0, 512]);
  await done("ReinstallInstance", ["files.test"], { os: "idle" });
  expect(await client.call("GetInstance", ["files"])).toMatchObject({ "disk.sizes": [1536] });
  const [{ pnode: at }, other] = [(await instances())["files.test"] as { pnode: string }, apiAgent.name];
  await done("PrepareExport", ["files.test", "local"]);
  await done("ExportInstance", ["files.test", "local", other]);
  await apiAgent.until("the copy is known", async () => {
    const { data } = (await client.call("Query", ["export", ["node", "export"]])) as { data: unknown };
    return JSON.stringify(data).includes(`[[0,"${other}"],[0,"files.test"]]`);
  });
  const source = { src_node: other, src_path: "files.test", pnode: at };
  await done("CreateInstance", ["import", "copy.test", "file", [], []], source);
  expect(await client.call("GetInstance", ["copy"])).toMatchObject({ "disk.sizes": [1536], os: "idle" });
  await done("ShutdownInstance", ["copy.test"], { timeout: 2 });
  await done("RecreateInstanceDisks", ["copy.test"]);
  expect(await client.job("PowercycleNode", [other])).toMatchObject({ status: "error" });
});

test.runIf(IS_EXTENDED)("Ganeti's move-instance moves an instance to another cluster", async () => {
  const destinationAgent = await fleet.add(settings);
  await destinationAgent.start();
  await formCluster([destinationAgent]);
  await untilCertified([destinationAgent]);
  const disks = [{ size: "1G" }, { size: "1G", name: "data" }];
  const named = { os: "idle", beparams: { memory: 128 }, osparams: { PORT: "80" } };
  const made = await client.job("CreateInstance", ["create", "far.test", "file", disks, [{}]], named);
  expect(made).toMatchObject({ status: "success" });
  const { pnode } = (await instances())["far.test"] as { pnode: string };
  const host = agents.find(({ name }) => name === pnode) as AgentProcess;
  const { uuid, "disk.uuids": uuids } = (await client.call("GetInstance", ["far"])) as {
    uuid: string;
    "disk.uuids": string[];
  };
  const diskOf = (agent: AgentProcess, instance: string, disk = "") =>
    join(agent.dir, "persist", "instances", instance, `disk-${disk}`);
  await writeFile(diskOf(host, uuid, uuids[1]), "precious", { flag: "r+" });

  for (const [agent, side] of [
    [apiAgent, "a"],
    [destinationAgent, "b"],
  ] as const) {
    await writeFile(join(fleet.root, `pw-${side}`), LOGIN.password);
    await runShellOn(agent, `${mentioned("muster ca")} > ${side}.pem`, fleet.root);
  }
  const script = printed("api/ganeti", "openssl", {
    "src-rapi-port 9443": `src-rapi-port ${apiAgent.apiPort}`,
    "dest-rapi-port 9443": `dest-rapi-port ${destinationAgent.apiPort}`,
    "username admin": `username ${LOGIN.user}`,
    "HOST-OF-A HOST-OF-B web1": `${apiAgent.address} ${destinationAgent.address} far.test`,
    "move-instance": `PYTHONPATH=${GANETI} /usr/bin/python3 ${GANETI}/move-instance`,
  });
  await runShellOn(apiAgent, commandsOf(script, 3)[2], fleet.root);

  expect(await client.call("GetInstances")).not.toContain("far.test");
  const get = async (path: string) => (await destinationAgent.call(path, { auth: AUTH })).json;
  const moved = await get("/2/instances/far.test");
  expect(moved).toMatchObject({
    status: "running",
    "disk.sizes": [1024, 1024],
    "disk.names": [null, "data"],
    custom_osparams: { PORT: "80" },
  });
  const [, data] = moved["disk.uuids"] as string[];
  await using disk = await open(diskOf(destinationAgent, moved.uuid as string, data));
  expect((await disk.read(Buffer.alloc(8), 0, 8, 0)).buffer.toString()).toBe("precious");
  const secret = (await readFile(settings["MUSTER_GANETI_DOMAIN_SECRET"] ?? "", "utf8")).trim();
  for (const agent of [...agents, destinationAgent]) expect(agent.output).not.toContain(secret);
  await destinationAgent.call("/2/instances/far.test", {
    method: "DELETE",
    auth: AUTH,
    body: { shutdown_timeout: 0 },
  });
  await destinationAgent.until("it is gone", async () => (await get("/2/instances")).length === 0);
  await destinationAgent.stop();
});

// By default, test/contract/ganeti/hosts.test.ts covers this.
test.runIf(IS_EXTENDED)("a host joins with a token and is removed through /2/nodes", async () => {
  const { token } = (await apiAgent.post("/2/nodes", { note: "for a new host" })).json as { token: string };
  const joiner = await fleet.add();
  await joiner.start();
  const { status } = await joiner.call("/2/nodes", { method: "POST", body: { token } });
  expect(status).toBe(200);
  await apiAgent.until("it is there", async () =>
    ((await client.call("GetNodes")) as string[]).includes(joiner.name),
  );
  await joiner.stop("SIGKILL");
  const gone = await apiAgent.call(`/2/nodes/${joiner.name}?force=1`, { method: "DELETE", auth: AUTH });
  expect([gone.status, gone.text]).toEqual([200, expect.stringMatching(/^\d+\n$/)]);
  expect(await client.call("GetNodes")).toEqual(["host-1", "host-2", "host-3"]);
});

test("the client manages networks and job filters", async () => {
  await done("CreateNetwork", ["front", "192.0.2.0/24"], { gateway: "192.0.2.1" });
  await done("ConnectNetwork", ["front", "default", "bridged", "br0"]);
  expect(await client.call("GetNetworks", [true])).toMatchObject([{ name: "front", free_count: 253 }]);
  await done("DisconnectNetwork", ["front", "default"]);
  await done("DeleteNetwork", ["front"]);
  const pause = [0, [["opcode", ["=", "OP_ID", "OP_GROUP_ADD"]]], "PAUSE"];
  const uuid = await client.call("AddFilter", pause);
  const id = await client.call("CreateGroup", ["later"]);
  expect(await client.call("GetJobStatus", [id])).toMatchObject({ status: "queued" });
  await client.call("DeleteFilter", [uuid]);
  await client.call("WaitForJobCompletion", [id, 0.1]);
  expect(await client.call("GetGroups")).toContain("later");
  await done("DeleteGroup", ["later"]);
});

test("a drained node keeps its vote, and a candidate takes over from the master", async () => {
  const leader = await leaderOf(agents, apiAgent);
  const drained = agents.find((agent) => agent !== leader && agent !== apiAgent) as AgentProcess;
  expect((await voters()).toSorted()).toEqual(["host-1", "host-2", "host-3"]);
  await client.job("SetNodeRole", [apiAgent.name, "master"]);
  expect(await leaderOf(agents, apiAgent)).toBe(apiAgent);
  expect(await client.call("GetNodeRole", [apiAgent.name])).toBe("master");

  expect(await client.job("SetNodeRole", [drained.name, "drained"])).toMatchObject({
    opresult: [
      [
        ["master_candidate", "False"],
        ["drained", "True"],
      ],
    ],
  });
  expect(await client.call("GetNodeRole", [drained.name])).toBe("drained");
  expect(await voters()).toContain(drained.name);
  const refused = await client.job("SetNodeRole", [apiAgent.name, "offline"]);
  expect(refused).toMatchObject({
    status: "error",
    opresult: [["OpPrereqError", [expect.any(String), "wrong_input"]]],
  });
  await client.job("SetNodeRole", [drained.name, "regular"]);
  await makeLeader(leader);
});

// By default, test/unit/agent/cluster/registry/registry-node.test.ts covers the cold start, and
// test/contract/server/access-control.test.ts the responses without a quorum.
test.runIf(IS_EXTENDED)("after a cold start, the first node keeps waiting for a quorum", async () => {
  // Use a separate cluster, because advancing a clock cannot be undone.
  await using coldFleet = await TestFleet.create();
  const members = await startCluster(coldFleet);
  const [first, ...others] = members as [AgentProcess, ...AgentProcess[]];
  await Promise.all(members.map((agent) => agent.stop("SIGKILL")));
  Object.assign(first.env, skewedClockEnv());
  await first.start();
  const tag = () => first.call("/2/tags?tag=cold", { method: "PUT", auth: AUTH });
  // Advance the clock five minutes; Ganeti's own master gives up after one minute.
  for (let minute = 0; minute < 5; minute += 1) {
    first.signal("SIGUSR2");
    expect((await tag()).status).toBe(503);
  }
  expect((await first.call("/2/nodes", { auth: AUTH })).status).toBe(200);
  await Promise.all(others.map((agent) => agent.start()));
  await first.until("it goes on", async () => (await tag()).status === 200);
  expect((await first.call("/2/tags?consistency=linearizable", { auth: AUTH })).json).toContain("cold");
});
