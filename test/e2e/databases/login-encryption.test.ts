import { cp, readdir, readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";

import { afterAll, beforeAll, expect, test } from "vitest";

import { openStores } from "#agent/cluster/store/open-stores.ts";
import { AUTH, TestFleet, type AgentProcess } from "#test/support/fleet/agent-processes.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";

import {
  destroyHost,
  membersOf,
  runBootstrap,
  untilClusterHealthy,
} from "#test/e2e/cluster/cluster-helpers.ts";
import { untilSnapshot } from "#test/e2e/upgrade/upgrade-helpers.ts";

// Tests the encryption of database logins, from the API request to every host's disk.

const PASSWORD = "m4rk3r-0f-a-s3cret-th4t-is-n0where";
const LOGINS = { user: `shop:${PASSWORD}`, repl_user: `copier:${PASSWORD}` };
const MASKED = { user: "shop:********", repl_user: "copier:********" };
/** A marker stored unencrypted, as a positive control for the plaintext search. */
const URI = "a-place-th4t-is-ev3rywhere:3301";
const VIEWER = { email: "eve@example.com", password: "a password of hers", role: "db_viewer", name: "Eve" };

let fleet: TestFleet;
let agents: [AgentProcess, AgentProcess, AgentProcess];
let uuid: string;

beforeAll(async () => {
  fleet = await TestFleet.create();
  agents = (await fleet.startCluster(3)) as typeof agents;
});
afterAll(() => fleet[Symbol.asyncDispose]());

/** Returns the node's record from the agent, retrying on 503. */
async function readNode(agent: AgentProcess, auth?: string): Promise<unknown> {
  const path = `/api/v1/registry/node/${uuid}`;
  let node: unknown;
  await agent.until("shows the node", async () => {
    const { status, json, text } = await (auth === undefined ? agent.get(path) : agent.call(path, { auth }));
    expect([200, 503], text).toContain(status);
    expect(text).not.toContain("sealed");
    node = json.data[uuid];
    return status === 200;
  });
  return node;
}

test("logins stay secret and readable through a join, a restart, a key rotation and recovery", async () => {
  await storeLoginsAndReadByRole();
  await expectResubmissionStagesNothing();
  await joinFourthHost();
  await expectNoPlaintextWhileStopped();
  await expectReadableAfterRestart();
  await leaveAndExpectKeyRotation();
  await recoverOnSurvivor();
  await recoverOnEmptyHostAndRestoreKey();
});

async function storeLoginsAndReadByRole(): Promise<void> {
  const [first, second, third] = agents;
  uuid = (await membersOf(first))[0]?.uuid ?? "";
  expect((await first.post("/api/v1/zone", { name: "zone" })).status).toBe(200);
  const node = { zone_id: 1, uuid, uri: URI, ...LOGINS, cfg: {} };
  const { status, text } = await first.post("/api/v1/registry/node", node);
  expect(status, text).toBe(200);
  expect((await first.post("/v1/users", VIEWER)).status).toBe(200);
  await second.post("/api/v1/routers", { uuid });
  expect((await second.post("/api/v1/version", undefined)).json.data).toEqual({ version: 1 });
  for (const agent of [second, third]) {
    expect(await readNode(agent)).toMatchObject(LOGINS);
    expect(await readNode(agent, `${VIEWER.email}:${VIEWER.password}`)).toMatchObject(MASKED);
  }
}

async function expectResubmissionStagesNothing(): Promise<void> {
  const [, second] = agents;
  const path = `/api/v1/registry/node/${uuid}`;
  expect((await second.call(path, { method: "PUT", auth: AUTH, body: LOGINS })).status).toBe(200);
  expect((await second.get("/api/v1/version/diff")).json.data.changes).toEqual([]);
}

async function joinFourthHost(): Promise<void> {
  const [sponsor] = agents;
  const fourth = await fleet.add();
  await fourth.start();
  expect((await fourth.join([sponsor])).status).toBe(200);
  await fourth.untilState("completed");
  expect(await readNode(fourth)).toMatchObject(LOGINS);
  await untilClusterHealthy(sponsor, 4);
}

async function expectNoPlaintextWhileStopped(): Promise<void> {
  await untilSnapshot(agents);
  const [asked] = agents;
  const { text: backup } = await asked.get("/muster/v1/backup");
  expect(backup).toContain(URI);
  expect(backup).not.toContain(PASSWORD);
  await Promise.all(fleet.agents.map((agent) => agent.stop()));
  for (const agent of fleet.agents) {
    expect(agent.output).not.toContain(PASSWORD);
    expect(await filesWith(agent.dir, PASSWORD)).toEqual([]);
    const stored = await storedBy(agent);
    expect(stored).toContain(URI);
    expect(stored).not.toContain(PASSWORD);
  }
  await Promise.all(fleet.agents.map((agent) => agent.start()));
}

async function expectReadableAfterRestart(): Promise<void> {
  for (const agent of fleet.agents) expect(await readNode(agent)).toMatchObject(LOGINS);
}

async function leaveAndExpectKeyRotation(): Promise<void> {
  const [remaining] = agents;
  const leaving = fleet.agents[3] as AgentProcess;
  await untilClusterHealthy(remaining, 4);
  const [former = "", ...more] = await keysOf(leaving);
  expect([former, more]).toEqual([expect.stringMatching(/\.key$/), []]);
  const left = await leaving.post("/muster/v1/leave", undefined);
  expect(left.status, left.text).toBe(200);
  await leaving.until("has removed its keys", async () => (await keysOf(leaving)).length === 0);
  await remaining.until("has stored all logins anew", async () => {
    const { text } = await remaining.get("/muster/v1/backup");
    return text.includes(".cluster") && !text.includes(former.replace(".key", ""));
  });
  // The old encryption key is retained because old backups need it.
  for (const agent of agents) {
    expect(await keysOf(agent)).toEqual(expect.arrayContaining([former]));
    expect(await readNode(agent)).toMatchObject(LOGINS);
  }
}

async function recoverOnSurvivor(): Promise<void> {
  const [survivor, ...lost] = fleet.agents as [AgentProcess, ...AgentProcess[]];
  await untilClusterHealthy(survivor, 3);
  await Promise.all(lost.map(destroyHost));
  await survivor.until("knows no leader", async () => {
    const { registry } = (await survivor.get("/muster/v1/status")).json;
    return registry.leader === null && registry.quorum === false;
  });
  expect(await runBootstrap(survivor, "recover_cluster", {})).toMatchObject({ state: "completed" });
  expect(await readNode(survivor)).toMatchObject(LOGINS);
  const other = { user: "shop:another one" };
  const change = { method: "PUT", auth: AUTH, body: other };
  expect((await survivor.call(`/api/v1/registry/node/${uuid}`, change)).status).toBe(200);
  expect(await readNode(survivor)).toMatchObject({ ...LOGINS, ...other });
}

async function recoverOnEmptyHostAndRestoreKey(): Promise<void> {
  const [survivor] = fleet.agents as [AgentProcess];
  const { text: saved } = await survivor.get("/muster/v1/backup");
  await survivor.stop();
  const file = join(fleet.root, "saved.backup");
  await writeFile(file, saved, { mode: 0o600 });
  const empty = await fleet.add();
  await empty.start();
  const recovered = await runBootstrap(empty, "recover_cluster", { recovery_filename: file });
  expect(recovered).toMatchObject({ state: "completed" });
  // The new host replaces the old member and inherits its node.
  uuid = (await membersOf(empty)).find(({ name }) => name === empty.name)?.uuid ?? "";
  const path = `/api/v1/registry/node/${uuid}`;
  await empty.until("names the nodes whose logins cannot be read", async () => {
    const { logins } = (await empty.get("/muster/v1/status")).json.cluster;
    return logins.unreadable.length === 1 && logins.reason.startsWith("no member has the encryption key");
  });
  const refused = await empty.get(path);
  expect([refused.status, refused.json.error.message]).toEqual([503, "logins_unavailable"]);
  const masked = await empty.get("/api/v1/registry/node?logins=masked");
  expect(masked.json.data[uuid]).toMatchObject(MASKED);

  const change = { method: "PUT", auth: AUTH, body: { repl_user: "copier:a newer one" } };
  await empty.until("takes a new login", async () => (await empty.call(path, change)).status === 200);
  expect((await empty.get(path)).status).toBe(503);
  await cp(join(survivor.dir, "login-keys"), join(empty.dir, "login-keys"), { recursive: true });
  expect(await readNode(empty)).toMatchObject({ user: "shop:another one", ...change.body });
}

function keysOf({ dir }: AgentProcess): Promise<string[]> {
  return readdir(join(dir, "login-keys")).catch(() => []);
}

/** Returns the files under `dir` that contain `text`. */
async function filesWith(dir: string, text: string): Promise<string[]> {
  const found: string[] = [];
  for (const file of await readdir(dir, { recursive: true, withFileTypes: true })) {
    const path = join(file.parentPath, file.name);
    if (file.isFile() && (await readFile(path)).includes(text)) found.push(path);
  }
  return found;
}

/** Returns a stopped agent's registry snapshot and log entries as uncompressed text. */
async function storedBy(agent: AgentProcess): Promise<string> {
  await using stores = await openStores(join(agent.dir, "store"), { log: new RecordingLog() });
  const held = await stores.held();
  const snapshot = Buffer.from(held?.snapshot?.body ?? []).toString("utf8");
  return [snapshot, ...(held?.entries ?? []).map(({ data }) => data)].join("\n");
}
