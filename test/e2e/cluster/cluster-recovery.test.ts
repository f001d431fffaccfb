import { cp, readdir, rm, writeFile } from "node:fs/promises";
import { join } from "node:path";

import { afterEach, beforeEach, expect, test } from "vitest";

import type { YieldedCluster } from "#shared/contract/native-api.ts";
import { leaderOf, TestFleet, type AgentProcess } from "#test/support/fleet/agent-processes.ts";
import { printed } from "#test/support/manual/doc-commands.ts";
import { runShellOn } from "#test/support/host-shell.ts";

import {
  postBootstrap,
  destroyHost,
  membersOf,
  nodesOf,
  stepsOf,
  untilRemoved,
  runBootstrap,
  untilClusterHealthy,
  type BootstrapStatus,
} from "./cluster-helpers.ts";

// Tests cluster recovery after a majority of the hosts permanently lose their disks.

let fleet: TestFleet;
type Three = [AgentProcess, AgentProcess, AgentProcess];

beforeEach(async () => {
  fleet = await TestFleet.create();
});

afterEach(async () => {
  await fleet[Symbol.asyncDispose]();
});

/** Forms a cluster of three with a registered node, a second user, and the given number of zones. */
async function clusterWith(zones: number): Promise<Three> {
  const agents = (await fleet.startCluster(3)) as Three;
  const [first] = agents;
  for (let i = 1; i <= zones; i += 1) await write(first, `zone ${i}`);
  const [member] = await membersOf(first);
  const node = { zone_id: 1, uuid: member?.uuid, uri: "host:3301", cfg: {} };
  expect((await first.post("/api/v1/registry/node", node)).status).toBe(200);
  const user = { email: "eve@example.com", password: "a password of hers", role: "db_viewer", name: "Eve" };
  const made = await first.post("/v1/users", user);
  expect([made.status, made.text]).toEqual([200, expect.stringContaining("eve@example.com")]);
  await untilClusterHealthy(first, 3);
  return agents;
}

async function write(agent: AgentProcess, name: string): Promise<void> {
  const { status, text } = await agent.post("/api/v1/zone", { name });
  if (status !== 200) throw new Error(`${agent.name}: ${status} ${text}`);
}

/** Retries a write until a leader acknowledges it. The idempotency key covers attempts with an unknown outcome. */
async function writeAfterElection(agent: AgentProcess, name: string): Promise<void> {
  const headers = { "idempotency-key": crypto.randomUUID() };
  await agent.until(
    "accepts a write",
    async () => (await agent.post("/api/v1/zone", { name }, headers)).status === 200,
  );
}

async function zonesAt(agent: AgentProcess): Promise<{ id: number; name: string }[]> {
  return (await agent.get("/api/v1/zone")).json?.data ?? [];
}

async function uidOf(agent: AgentProcess): Promise<number> {
  return Number((await agent.get("/v1/bootstrap")).json.local_node_info.uid);
}

async function peerOf(agent: AgentProcess): Promise<string> {
  return String((await agent.call("/muster/v1/mesh")).json.peer_id);
}

async function incarnationAt(agent: AgentProcess): Promise<number> {
  return Number((await agent.get("/muster/v1/cluster")).json.incarnation);
}

/** Waits until the agent reports no leader and no quorum. A leader takes a moment to step down. */
async function untilQuorumLost(agent: AgentProcess): Promise<void> {
  await agent.until("knows no leader", async () => {
    const { registry } = (await agent.get("/muster/v1/status")).json;
    // An agent that is still starting responds with 503.
    return registry?.leader === null && registry.quorum === false;
  });
}

/** Waits for the agent to detect the quorum loss, runs recovery, and returns the final status. */
async function recover(agent: AgentProcess, body: object = {}): Promise<BootstrapStatus> {
  await untilQuorumLost(agent);
  return runBootstrap(agent, "recover_cluster", body);
}

/** Joins an empty host as the replacement for the lost member `uid`. */
async function rejoin(agent: AgentProcess, uid: number, sponsor: AgentProcess): Promise<void> {
  const cluster = nodesOf(sponsor);
  const { state, error_details } = await runBootstrap(agent, "join_cluster", {
    cluster,
    node: { identity: { uid } },
  });
  expect([state, error_details]).toEqual(["completed", undefined]);
  expect(await uidOf(agent)).toBe(uid);
}

/** Asserts that every agent still has the data from before the recovery and accepts writes. */
async function expectDataPreserved(agents: readonly AgentProcess[], zones: number): Promise<void> {
  for (const agent of agents) {
    await write(agent, `after, at ${agent.name}`);
    const now = await zonesAt(agent);
    const before = now.filter(({ name }) => name.startsWith("zone "));
    expect(before).toEqual(Array.from({ length: zones }, (_, i) => ({ id: i + 1, name: `zone ${i + 1}` })));
    expect(new Set(now.map(({ id }) => id)).size).toBe(now.length);
    expect((await agent.get("/api/v1/registry/node")).text).toContain("host:3301");
    expect((await agent.call("/v1/nodes", { auth: "eve@example.com:a password of hers" })).status).toBe(200);
  }
}

test("the survivor of three hosts recovers all data, and the others rejoin as replacements", async () => {
  const agents = await clusterWith(10);
  const [survivor, second, third] = agents;
  const uids = await Promise.all([second, third].map(uidOf));

  // Recovery is rejected while the cluster has a quorum.
  const early = await survivor.post("/v1/bootstrap/recover_cluster", { action: "recover_cluster" });
  expect([early.status, early.json.error_code]).toEqual([409, "already_in_cluster"]);

  // An agent is guaranteed to hold the writes it acknowledged, so write through the survivor.
  for (let i = 11; i <= 20; i += 1) await write(survivor, `zone ${i}`);
  await Promise.all([second, third].map(destroyHost));
  await untilQuorumLost(survivor);
  const plan = await survivor.post("/v1/bootstrap/validate/recover_cluster", { action: "recover_cluster" });
  expect([plan.status, plan.json]).toEqual([
    200,
    expect.objectContaining({
      incarnation: 2,
      candidates: [expect.objectContaining({ source: "store", incarnation: 1 })],
      rejoin: expect.arrayContaining([expect.objectContaining({ name: second.name, uid: uids[0] })]),
    }),
  ]);
  expect(plan.json.losses.join()).toMatch(/lost/i);
  expect(await incarnationAt(survivor)).toBe(1);

  expect(await recover(survivor)).toMatchObject({ state: "completed" });
  expect(await incarnationAt(survivor)).toBe(2);
  await expectDataPreserved([survivor], 20);
  expect((await stepsOf(survivor)).steps).toEqual(["preflight", "survey", "backup", "write", "start"]);
  expect((await readdir(join(survivor.dir, "persist", "backups"))).length).toBeGreaterThan(0);

  // An accidental second recovery is rejected.
  const again = await survivor.post("/v1/bootstrap/recover_cluster", { action: "recover_cluster" });
  expect([again.status, again.json.error_code]).toEqual([409, "already_in_cluster"]);

  await Promise.all([second, third].map((agent) => agent.start()));
  const plain = await runBootstrap(second, "join_cluster", { cluster: nodesOf(survivor) });
  expect(plain).toMatchObject({ state: "error", error_code: "repair_required" });
  await rejoin(second, Number(plain.error_details?.["replace_candidate"]), survivor);
  const left = uids.find((uid) => uid !== Number(plain.error_details?.["replace_candidate"]));
  await rejoin(third, Number(left), second);
  await untilClusterHealthy(survivor, 3);
  const names = (await zonesAt(third)).map(({ name }) => name);
  expect(names).toContain("zone 20");
});

test("an empty host recovers from a backup file, and the others rejoin with their uids", async () => {
  const agents = await clusterWith(5);
  const [first, second, third] = agents;
  const uids = await Promise.all(agents.map(uidOf));
  const saved = await third.get("/muster/v1/backup?consistency=linearizable");
  expect(saved.status).toBe(200);
  await write(first, "after the backup");
  await Promise.all(agents.map(destroyHost));

  const file = join(fleet.root, "saved.backup");
  await Promise.all(agents.map((agent) => agent.start()));
  await writeFile(file, saved.text, { mode: 0o600 });
  const wrong = await runBootstrap(second, "recover_cluster", {
    recovery_filename: file,
    credentials: { username: "admin@example.com", password: "not it" },
  });
  expect(wrong).toMatchObject({ state: "error", error_code: "access_denied" });
  const body = { recovery_filename: file, node: { identity: { uid: uids[1] } } };
  expect(await runBootstrap(second, "recover_cluster", body)).toMatchObject({ state: "completed" });
  expect(await uidOf(second)).toBe(uids[1]);
  expect((await zonesAt(second)).map(({ name }) => name)).not.toContain("after the backup");
  await rejoin(first, Number(uids[0]), second);
  await rejoin(third, Number(uids[2]), second);
  await untilClusterHealthy(second, 3);
  await expectDataPreserved(agents, 5);
});

test("recovery uses another survivor's newer registry, and that survivor must rejoin", async () => {
  const agents = await fleet.startCluster(5);
  const leader = await leaderOf(agents);
  const [behind, ahead, ...lost] = agents.filter((agent) => agent !== leader) as [AgentProcess, AgentProcess];
  await write(ahead, "zone 1");
  await behind.stop("SIGKILL");
  await write(ahead, "zone 2");
  const uid = await uidOf(ahead);
  const peer = await peerOf(ahead);
  await Promise.all([...lost, leader].map(destroyHost));
  await behind.start();

  await untilQuorumLost(ahead); // Recovery is rejected while the other survivor still reports a leader.
  const done = await recover(behind, { cluster: nodesOf(ahead) });
  expect(done).toMatchObject({ state: "completed" });
  expect((await zonesAt(behind)).map(({ name }) => name)).toEqual(["zone 1", "zone 2"]);

  // A host on the old incarnation detects the recovery, reports it, and rejoins with its uid.
  expect(await untilRemoved(ahead, peer)).toContain(
    `recovered without this host (incarnation 2); to rejoin, run \`muster join HOST --uid ${uid}\` (in the API, set node.identity.uid to ${uid})`,
  );
  await write(behind, "zone 3");
  await rejoin(ahead, uid, behind);
  expect((await zonesAt(ahead)).map(({ name }) => name)).toEqual(["zone 1", "zone 2", "zone 3"]);
});

test("a host that returns with its old disk after a recovery is fenced and can rejoin", async () => {
  const agents = await clusterWith(3);
  const [survivor, straggler, destroyed] = agents;
  const uid = await uidOf(straggler);
  const peer = await peerOf(straggler);
  await straggler.stop("SIGKILL");
  await destroyHost(destroyed);
  expect(await recover(survivor)).toMatchObject({ state: "completed" });
  await write(survivor, "in the new one");

  await straggler.start();
  expect(await untilRemoved(straggler, peer)).toContain("recovered without this host");
  expect((await straggler.call("/muster/v1/members")).status).toBe(503);
  await rejoin(straggler, uid, survivor);
  await expectDataPreserved([survivor, straggler], 3);
  expect((await zonesAt(straggler)).map(({ name }) => name)).toContain("in the new one");
});

test("after a partitioned host is recovered by mistake, both sides keep their data until one yields", async () => {
  const agents = await clusterWith(2);
  const [first, second, mistaken] = agents;
  const living = [first, second];
  const uids = await Promise.all(living.map(uidOf));
  const peers = await Promise.all(living.map(peerOf));
  await mistaken.stop("SIGKILL");
  await writeAfterElection(first, "kept");
  // Simulate a partition by pausing the majority, which appears lost but keeps all its data.
  for (const agent of living) agent.signal("SIGSTOP");
  await mistaken.start();
  expect(await recover(mistaken)).toMatchObject({ state: "completed" });
  await write(mistaken, "by mistake");
  for (const agent of living) agent.signal("SIGCONT");

  for (const agent of agents) {
    await agent.until("names the other side", async () => {
      return Boolean((await agent.get("/muster/v1/status")).json?.cluster?.split);
    });
    expect((await agent.get("/muster/v1/metrics")).text).toContain("muster_cluster_split 1");
  }
  const splitAt = async (agent: AgentProcess) =>
    (await agent.get("/muster/v1/status")).json.cluster.split as { incarnation: number; host: string };
  expect(await splitAt(first)).toEqual({ incarnation: 2, host: mistaken.name });
  expect(await splitAt(mistaken)).toMatchObject({ incarnation: 1 });
  await writeAfterElection(second, "goes on");
  expect((await zonesAt(first)).map(({ name }) => name)).toContain("kept");

  // Yield to the recovered side: the other hosts list the records that only they had, then rejoin.
  const yielded = JSON.parse(
    await runShellOn(second, `${printed("RECOVERY", "muster cluster yield")} --json`),
  ) as YieldedCluster;
  expect(yielded).toMatchObject({ incarnation: 2, not_reached: [] });
  for (const { only_here } of yielded.hosts) {
    expect(only_here?.records).toEqual(expect.arrayContaining(["zones/kept", "zones/goes on"]));
  }
  for (const [i, agent] of living.entries()) {
    expect(await untilRemoved(agent, String(peers[i]))).toContain(
      "recovered without this host (incarnation 2)",
    );
    await rejoin(agent, Number(uids[i]), mistaken);
  }
  await expectDataPreserved(agents, 2);
  expect((await zonesAt(first)).map(({ name }) => name)).toContain("by mistake");
  const [backup] = yielded.hosts;
  expect((await readdir(join(second.dir, "persist", "backups"))).map((name) => `/${name}`)).toContainEqual(
    backup?.backup?.slice(backup.backup.lastIndexOf("/")),
  );
});

test("an agent killed at any recovery step restarts in either the old or the new incarnation", async () => {
  const agents = await clusterWith(4);
  const [survivor, ...others] = agents;
  await Promise.all(others.map(destroyHost));
  await survivor.stop("SIGKILL");
  const savedDir = join(fleet.root, "kept");
  // Skip the killed agent's leftover socket, which cannot be copied.
  const copied = { recursive: true, filter: (path: string) => !path.endsWith(".sock") };
  await cp(survivor.dir, savedDir, copied);

  const found: number[] = [];
  for (const step of ["preflight", "survey", "backup", "write", "start", "the end"]) {
    await rm(survivor.dir, { recursive: true });
    await cp(savedDir, survivor.dir, copied);
    await survivor.start();
    await untilQuorumLost(survivor);
    await postBootstrap(survivor, "recover_cluster", {});
    await survivor.until(`is at ${step}`, async () => {
      const { state, steps } = await stepsOf(survivor);
      return steps.includes(step) || state === "completed" || state === "error";
    });
    await survivor.stop("SIGKILL");
    await survivor.start();
    const incarnation = await incarnationAt(survivor);
    found.push(incarnation);
    const zones = (await zonesAt(survivor)).map(({ name }) => name);
    expect(zones).toEqual(["zone 1", "zone 2", "zone 3", "zone 4"]);
    if (incarnation === 1) expect(await recover(survivor)).toMatchObject({ state: "completed" });
    expect(await incarnationAt(survivor)).toBe(2);
    await survivor.until("leads itself", async () => {
      return (await survivor.post("/api/v1/zone", { name: `after ${step}` })).status === 200;
    });
    await survivor.stop("SIGKILL");
  }
  expect(new Set(found)).toEqual(new Set([1, 2]));
});
