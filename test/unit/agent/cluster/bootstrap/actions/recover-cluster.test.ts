import { mkdtemp, readdir, readFile, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterEach, beforeEach, describe, expect, test } from "vitest";

import type { CopyGrant } from "#agent/cluster/bootstrap/protocol/registry-copy-messages.ts";
import type { Wire } from "#agent/ports/mesh-transport.ts";
import { request } from "#test/unit/agent/cluster/bootstrap/fake-host.ts";
import {
  ANONYMOUS,
  buildClusterLog,
  failWriteStep,
  PASSWORD,
  LostCluster,
  recoveryFailure,
  zonesOf,
  type Host,
} from "#test/unit/agent/cluster/bootstrap/recovery-fixture.ts";
import type { BootstrapRequest } from "#shared/cluster/bootstrap/request-types.ts";
import type { RecoveryPlan } from "#shared/cluster/bootstrap/recovery-planning.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { openMemoryStores } from "#test/support/fakes/memory-store.ts";
import { makeMember, type RegistryLog } from "#test/support/registry-log.ts";

let dir: string;
let lost: LostCluster;

beforeEach(async () => {
  dir = await mkdtemp(join(tmpdir(), "muster-recover-"));
  lost = new LostCluster(dir);
});
afterEach(async () => {
  await lost[Symbol.asyncDispose]();
  await rm(dir, { recursive: true, force: true });
});

const zone =
  (...names: string[]) =>
  (log: RegistryLog): void => {
    for (const name of names) log.must({ type: "zone.create", name });
  };

async function planOf(host: Host, body: BootstrapRequest): Promise<RecoveryPlan> {
  const validation = await host.dryRun(body);
  if (validation.ok && validation.recovery !== undefined) return validation.recovery;
  throw new Error(JSON.stringify(validation));
}

describe("from this host's own store", () => {
  test("becomes the only voter and preserves users, zones and members", async () => {
    const host = await lost.survivor(2, ["zone-2"]);
    expect(await host.recover(ANONYMOUS)).toMatchObject({ name: "completed", action: "recover_cluster" });
    expect(recoveryFailure(host.bootstrap.state)).toBeNull();
    expect(zonesOf(host)).toEqual(["zone-1", "zone-2"]);
    expect(host.state.users.has("admin")).toBe(true);
    expect(host.state.cluster).toMatchObject({ id: "c1", name: "my.cluster", incarnation: 2 });
    expect(host.identity).toMatchObject({ clusterId: "c1", incarnation: 2, uid: 2 });
    expect(host.identity?.lineage).toMatch(/^[0-9a-f-]{36}$/);
    expect(host.bootstrap.uid).toBe(2);
    const members = [...host.state.members.values()];
    expect(members.map(({ uid, failedAt }) => [uid, failedAt !== null])).toEqual([
      [1, true],
      [2, false],
      ...[3, 4, 5, 6, 7].map((uid) => [uid, true]),
    ]);
    expect(host.group.replica.status().config.voters).toEqual([host.peer]);
  });

  test("preserves acknowledged entries beyond the local commit index", async () => {
    const entries = await buildClusterLog(zone("acknowledged"));
    const host = await lost.host(2, { entries, commit: entries.length - 1 });
    expect(zonesOf(host)).not.toContain("acknowledged"); // The entry is not applied without a leader.
    await host.recover(ANONYMOUS);
    expect(zonesOf(host)).toContain("acknowledged");
  });

  test("backs up the existing state first", async () => {
    const host = await lost.survivor(2, ["zone-2"]);
    await host.recover(ANONYMOUS);
    const [name = ""] = await readdir(join(host.persistent, "backups"));
    const { head, state } = await host.backups.read(name);
    expect(head).toMatchObject({ cluster_id: "c1", incarnation: 1 });
    expect([...state.zones.values()].map((one) => one.name)).toEqual(["zone-1", "zone-2"]);
  });

  test("reports the recovery steps", async () => {
    const host = await lost.survivor(2);
    await host.recover(ANONYMOUS);
    const steps = ["preflight", "survey", "backup", "write", "start"];
    expect(host.bootstrap.steps.map(({ name, state }) => [name, state])).toEqual(
      steps.map((name) => [name, "done"]),
    );
  });

  test("preserves custom storage paths", async () => {
    const entries = await buildClusterLog();
    const paths = { persistent: join(dir, "chosen"), ephemeral: join(dir, "tmp"), bigstore: null };
    const host = await lost.host(2, { entries, commit: entries.length, identity: { paths } });
    await host.recover(ANONYMOUS);
    expect(host.identity?.paths).toEqual(paths);
  });

  test("rejects a second recovery because the cluster has a leader", async () => {
    const host = await lost.survivor(2);
    await host.recover(ANONYMOUS);
    await expect(host.recover(ANONYMOUS)).rejects.toMatchObject({ kind: "already_in_cluster" });
    expect(host.identity?.incarnation).toBe(2);
  });
});

describe("credentials", () => {
  test("accepts an administrator", async () => {
    const host = await lost.survivor(2);
    await host.recover(request());
    expect(host.identity?.incarnation).toBe(2);
  });

  test.each([
    ["a wrong password", { username: "admin", password: "wrong" }],
    ["an unknown user", { username: "nobody", password: PASSWORD }],
  ])("rejects %s even though credentials are optional", async (_what, credentials) => {
    const host = await lost.survivor(2);
    expect(recoveryFailure(await host.recover(request({ credentials })))).toMatchObject({
      code: "access_denied",
    });
    expect(host.identity?.incarnation).toBe(1);
  });

  test("rejects a non-administrator", async () => {
    const entries = await buildClusterLog((log) => {
      const { verifier } = log.state.users.get("admin") ?? {};
      log.must({ type: "user.create", name: "viewer", role: "viewer", verifier } as never);
    });
    const host = await lost.host(2, { entries, commit: entries.length });
    const credentials = { username: "viewer", password: PASSWORD };
    expect(recoveryFailure(await host.recover(request({ credentials })))).toMatchObject({
      code: "access_denied",
    });
  });
});

describe("from the best of several copies", () => {
  test("fetches the newest log from the members in the local registry", async () => {
    const host = await lost.survivor(1);
    await lost.survivor(2, ["zone-2", "zone-3"]);
    await lost.survivor(3, ["zone-2"]);
    await host.recover(request());
    expect(zonesOf(host)).toEqual(["zone-1", "zone-2", "zone-3"]);
    expect(host.identity).toMatchObject({ incarnation: 2, uid: 1 });
    expect(await readdir(join(host.persistent, "backups"))).toHaveLength(2); // Local and fetched state.
  });

  test("prefers a shorter log with a higher term (§3.6.1)", async () => {
    const host = await lost.survivor(1, ["lost-2", "lost-3"]);
    await lost.survivor(2, ["kept"], { term: 2 });
    await host.recover(request());
    expect(zonesOf(host)).toEqual(["zone-1", "kept"]);
  });

  test("includes entries beyond the source's commit index", async () => {
    const host = await lost.survivor(1);
    const entries = await buildClusterLog(zone("acknowledged"));
    await lost.host(3, { entries, commit: entries.length - 1 });
    await host.recover(request());
    expect(zonesOf(host)).toEqual(["zone-1", "acknowledged"]);
  });

  test("without credentials, only checks that the cluster is lost and reports the skipped copies", async () => {
    const host = await lost.survivor(1);
    const other = await lost.survivor(2, ["zone-2"]);
    const { chosen, losses, unreachable } = await planOf(host, ANONYMOUS);
    expect(chosen.source).toBe("store");
    expect(losses.join()).toContain(other.name);
    expect(unreachable).toContainEqual({
      address: `${other.name} (${other.address})`,
      cause: expect.stringContaining("administrator credentials are required") as string,
    });
  });

  test("never sends the password or a verifier to an unauthenticated peer", async () => {
    const host = await lost.survivor(1);
    await lost.survivor(2, ["zone-2"]);
    const messages: string[] = [];
    lost.joinNetwork.intercept = ({ body }) => {
      messages.push(JSON.stringify(body));
      return body;
    };
    const credentials = { username: "admin", password: "wrong" };
    await host.dryRun(request({ credentials }));
    const { stored_key, server_key } = host.state.users.get("admin")?.verifier ?? {};
    for (const secret of ["wrong", stored_key, server_key]) expect(messages.join()).not.toContain(secret);
    expect(messages.some((text) => text.includes("sha256") || text.includes("server_signature"))).toBe(false);
  });
});

const isGrant = (body: Wire): body is CopyGrant =>
  typeof body === "object" && body !== null && "ticket" in body;

describe("a dishonest source", () => {
  const offering = (content: () => Iterable<Buffer>) => (grant: CopyGrant) => ({
    ...grant,
    ticket: lost.joinNetwork.streams.offer("", content).ticket,
  });
  function* endless(): Generator<Buffer> {
    for (const zeros = Buffer.alloc(2 ** 20); ;) yield zeros;
  }

  test.each<[string, (grant: CopyGrant) => Wire]>([
    ["a damaged copy", offering(() => [Buffer.from("damaged")])],
    ["a copy with a wrong hash", (grant) => ({ ...grant, sha256: "0".repeat(64) })],
    ["a copy larger than declared", (grant) => ({ ...grant, bytes: 10 })],
    ["a copy without an end", offering(endless)],
    ["a malformed grant", () => "what?"],
  ])("is skipped and reported for sending %s", async (_what, tamper) => {
    const host = await lost.survivor(1);
    await lost.survivor(2, ["zone-2"]);
    let grants = 0;
    lost.joinNetwork.intercept = ({ body }) => {
      if (!isGrant(body)) return body;
      grants += 1;
      return tamper(body);
    };
    const plan = await planOf(host, request());
    expect(plan.chosen.source).toBe("store");
    expect(grants).toBe(1); // No retry, so a bad source cannot stall recovery.
    expect(plan.losses.join()).toContain("tnt2");
    await host.recover(request());
    expect(zonesOf(host)).toEqual(["zone-1"]);
  });

  test("is skipped if its copy differs from the advertised one", async () => {
    const host = await lost.survivor(1);
    await lost.survivor(2, ["zone-2"]);
    const isHead = (body: Wire): body is { index: number } =>
      typeof body === "object" && body !== null && "index" in body && "server_signature" in body;
    lost.joinNetwork.intercept = ({ body }) => (isHead(body) ? { ...body, index: body.index + 1000 } : body);
    const plan = await planOf(host, request());
    expect(plan.chosen.source).toBe("store");
  });

  test("is skipped if its server signature is invalid", async () => {
    const host = await lost.survivor(1);
    await lost.survivor(2, ["zone-2"]);
    lost.joinNetwork.intercept = ({ body }) =>
      typeof body === "object" && body !== null && "server_signature" in body
        ? { ...body, server_signature: Buffer.alloc(32).toString("base64") }
        : body;
    const plan = await planOf(host, request());
    expect(plan.chosen.source).toBe("store");
  });
});

describe("on a fresh host, from listed agents", () => {
  const nodes = ["10.0.0.2"];

  test("takes over uid 1 and tombstones its previous owner", async () => {
    await lost.survivor(2, ["zone-2"]);
    const fresh = await lost.host(9);
    expect(await fresh.recover(request({ nodes }))).toMatchObject({ name: "completed" });
    expect(zonesOf(fresh)).toEqual(["zone-1", "zone-2"]);
    expect(fresh.identity).toMatchObject({ clusterId: "c1", incarnation: 2, uid: 1 });
    expect(fresh.state.tombstones.has("peer-1")).toBe(true);
  });

  test("also queries members listed only in the fetched copy", async () => {
    await lost.survivor(2);
    await lost.survivor(3, ["zone-2"]);
    const fresh = await lost.host(9);
    const plan = await planOf(fresh, request({ nodes }));
    expect(plan.chosen).toMatchObject({ source: "agent", peer: "peer-3" });
    expect(plan.candidates.map(({ peer }) => peer)).toEqual(["peer-3", "peer-2"]);
    expect(plan.rejoin.map(({ uid }) => uid)).toEqual([2, 3, 4, 5, 6, 7]);
    expect(plan.losses).toEqual([expect.stringContaining("tnt1.public.i (10.0.0.1), tnt4.public.i")]);
  });

  test("with a wrong password: access_denied, and nothing is left behind", async () => {
    await lost.survivor(2);
    const fresh = await lost.host(9);
    const credentials = { username: "admin", password: "wrong" };
    expect(await fresh.recover(request({ nodes, credentials }))).toMatchObject({
      name: "error",
      failure: { code: "access_denied" },
    });
    expect(fresh.identity).toBeNull();
  });

  test("accepts the right password after many wrong ones", async () => {
    await lost.survivor(2);
    const fresh = await lost.host(9);
    const guess = request({ nodes, credentials: { username: "admin", password: "wrong" } });
    for (let i = 0; i < 10; i += 1) await fresh.dryRun(guess);
    expect(await fresh.dryRun(request({ nodes }))).toMatchObject({ ok: true });
  });

  test("refuses to replace a reachable node", async () => {
    await lost.survivor(2);
    const fresh = await lost.host(9);
    const identity = { externalAddrs: [], uid: 2 };
    expect(await fresh.recover(request({ nodes, identity }))).toMatchObject({
      failure: { code: "config_error", details: { field: "node.identity.uid" } },
    });
    expect(fresh.identity).toBeNull();
  });

  test("fails with a `cluster.nodes` error if no agent is reachable", async () => {
    const fresh = await lost.host(9);
    expect(await fresh.recover(request({ nodes }))).toMatchObject({
      failure: { code: "config_error", details: { field: "cluster.nodes" } },
    });
  });
});

describe("from a backup", () => {
  /** Writes a backup of host 2 to the path `to`. */
  async function backup(zones: string[], to: string): Promise<string> {
    const other = new LostCluster(dir);
    try {
      const entries = await buildClusterLog(zone(...zones));
      const host = await other.host(2, { entries, commit: entries.length });
      const copy = await host.group.cluster.copy();
      if (copy === null) throw new Error("host 2 holds a copy");
      await writeFile(to, (await host.backups.pack(copy.state, copy.identity)).bytes);
    } finally {
      await other[Symbol.asyncDispose]();
    }
    return to;
  }

  test("by its absolute path, on a fresh host, without a password", async () => {
    const recoveryFilename = await backup(["zone-2"], join(dir, "copy.muster"));
    const fresh = await lost.host(9);
    expect(await fresh.recover({ ...ANONYMOUS, recoveryFilename })).toMatchObject({ name: "completed" });
    expect(zonesOf(fresh)).toEqual(["zone-1", "zone-2"]);
    expect(fresh.identity).toMatchObject({ incarnation: 2, uid: 1 });
  });

  test("takes over the requested uid", async () => {
    const recoveryFilename = await backup([], join(dir, "copy.muster"));
    const fresh = await lost.host(9);
    await fresh.recover({ ...ANONYMOUS, recoveryFilename, identity: { externalAddrs: [], uid: 3 } });
    expect(fresh.identity?.uid).toBe(3);
    expect(fresh.state.tombstones.has("peer-3")).toBe(true);
  });

  test("rejects an unknown uid with `config_error`", async () => {
    const recoveryFilename = await backup([], join(dir, "copy.muster"));
    const fresh = await lost.host(9);
    const body = { ...ANONYMOUS, recoveryFilename, identity: { externalAddrs: [], uid: 9 } };
    expect(await fresh.recover(body)).toMatchObject({
      failure: { code: "config_error", details: { field: "node.identity.uid" } },
    });
    expect(fresh.identity).toBeNull();
  });

  test.each(["persistent", "ephemeral"] as const)("relative to the %s path of the request", async (kind) => {
    const mounted = await mkdtemp(join(dir, "old-"));
    await backup(["zone-2"], join(mounted, "copy.muster"));
    const fresh = await lost.host(9);
    const paths = { [kind]: mounted };
    await fresh.recover({ ...ANONYMOUS, recoveryFilename: "copy.muster", paths });
    expect(zonesOf(fresh)).toEqual(["zone-1", "zone-2"]);
  });

  test("relative to the configured path", async () => {
    const fresh = await lost.host(9);
    await backup(["zone-2"], join(fresh.persistent, "copy.muster"));
    await fresh.recover({ ...ANONYMOUS, recoveryFilename: "copy.muster" });
    expect(zonesOf(fresh)).toEqual(["zone-1", "zone-2"]);
  });

  test("rejects a corrupt file", async () => {
    const recoveryFilename = await backup(["zone-2"], join(dir, "copy.muster"));
    const text = await readFile(recoveryFilename, "utf8");
    await writeFile(recoveryFilename, text.replace("zone-2", "zone-3"));
    const fresh = await lost.host(9);
    expect(await fresh.recover({ ...ANONYMOUS, recoveryFilename })).toMatchObject({
      failure: { code: "config_error", details: { field: "recovery_filename" } },
    });
  });

  test("rejects a missing file with `path_error`", async () => {
    const fresh = await lost.host(9);
    expect(await fresh.recover({ ...ANONYMOUS, recoveryFilename: "none" })).toMatchObject({
      failure: { code: "path_error" },
    });
  });

  test("detects a later incarnation on a member listed only in the local registry", async () => {
    const recoveryFilename = await backup([], join(dir, "copy.muster"));
    const entries = await buildClusterLog((log) => {
      log.must({ type: "member.add", member: makeMember(8) });
      log.must({ type: "member.activate", peer: "peer-8" });
    });
    const commit = entries.length;
    const host = await lost.host(2, { entries, commit });
    await lost.host(8, { entries, commit, identity: { incarnation: 2, lineage: "x" } });
    expect(recoveryFailure(await host.recover({ ...ANONYMOUS, recoveryFilename }))).toMatchObject({
      code: "config_error",
      details: { field: "action" },
    });
  });

  test("uses the backup and warns if a member has a newer copy", async () => {
    const recoveryFilename = await backup([], join(dir, "copy.muster"));
    const host = await lost.survivor(2, ["zone-2"]);
    const body = { ...request(), recoveryFilename };
    expect((await planOf(host, body)).losses.join()).toMatch(/tnt2\.public\.i has a newer copy/);
    await host.recover(body);
    expect(zonesOf(host)).toEqual(["zone-1"]);
    expect(host.identity).toMatchObject({ incarnation: 2, uid: 2 });
  });
});

describe("is rejected without changes", () => {
  const action = { code: "config_error", details: { field: "action" } };

  test("while a reachable member has a leader", async () => {
    const host = await lost.survivor(1);
    const other = await lost.survivor(2);
    await other.recover(ANONYMOUS); // Host 2 now leads a later incarnation.
    const failure = recoveryFailure(await host.recover(request()));
    expect(failure).toMatchObject(action);
    expect(failure?.details.message).toContain(
      `${other.name} (${other.address}) reports that the cluster has a leader`,
    );
    expect(host.identity?.incarnation).toBe(1);
  });

  test("if an election completes shortly after the last leader contact", async () => {
    const host = await lost.survivor(1);
    const status = host.group.replica.status.bind(host.group.replica);
    let elected = false;
    host.group.replica.status = () => ({ ...status(), ageMs: 4800, leader: elected ? "peer-3" : null });
    const sleep = lost.clock.sleep.bind(lost.clock);
    lost.clock.sleep = (ms, signal) => {
      elected ||= ms === 200; // The remainder of the 5 s election wait.
      return sleep(ms, signal);
    };
    expect(await host.dryRun(ANONYMOUS)).toMatchObject({ ok: false, failure: action });
  });

  test("on a fresh host, while a listed agent has a leader", async () => {
    const other = await lost.survivor(2);
    await other.recover(ANONYMOUS);
    const fresh = await lost.host(9);
    expect(await fresh.recover(request({ nodes: [other.address] }))).toMatchObject({
      name: "error",
      failure: {
        ...action,
        details: { message: expect.stringContaining("reports that the cluster has a leader") as string },
      },
    });
  });

  test("if a member is in a later incarnation, even without a leader", async () => {
    const host = await lost.survivor(1);
    const entries = await buildClusterLog();
    await lost.host(2, { entries, commit: entries.length, identity: { incarnation: 2, lineage: "x" } });
    const failure = recoveryFailure(await host.recover(ANONYMOUS));
    expect(failure).toMatchObject(action);
    expect(failure?.details.message).toContain("incarnation 2");
    expect(host.identity?.incarnation).toBe(1);
  });

  test("on both hosts if two that can reach each other recover concurrently", async () => {
    const hosts = [await lost.survivor(1), await lost.survivor(2)] as const;
    const met = Promise.withResolvers<void>();
    let copyCalls = 0;
    // Hold both recoveries at a barrier so that their surveys overlap.
    for (const { group } of hosts) {
      const copy = group.cluster.copy.bind(group.cluster);
      group.cluster.copy = async () => {
        copyCalls += 1;
        if (copyCalls === 2) met.resolve();
        await met.promise;
        return copy();
      };
    }
    const ends = await Promise.all(hosts.map((host) => host.recover(request())));
    expect(ends.map((end) => recoveryFailure(end)?.details.message)).toEqual([
      expect.stringContaining("is already recovering the cluster"),
      expect.stringContaining("is already recovering the cluster"),
    ]);
  });

  test("a dry run writes nothing, not even a backup", async () => {
    const host = await lost.survivor(1);
    const before = JSON.stringify(host.disk.durable);
    const plan = await planOf(host, ANONYMOUS);
    expect(plan).toMatchObject({
      incarnation: 2,
      uid: 1,
      rejoin: [2, 3, 4, 5, 6, 7].map((uid) => ({ uid })),
    });
    expect(JSON.stringify(host.disk.durable)).toBe(before);
    expect(await readdir(host.persistent)).toEqual([]);
  });
});

describe("recovery is atomic", () => {
  /** Asserts that the host is still in the original incarnation, also after a restart. */
  async function expectOriginalCluster(host: Host): Promise<void> {
    expect(host.bootstrap.state).toMatchObject({ name: "completed", action: "join_cluster" });
    expect(host.identity).toMatchObject({ clusterId: "c1", incarnation: 1 });
    await host.kill();
    await host.boot();
    expect(host.bootstrap.state).toMatchObject({ name: "completed", action: "join_cluster" });
    const copy = await host.group.cluster.copy();
    expect(copy?.identity.incarnation).toBe(1);
    expect([...(copy?.state.zones.values() ?? [])].map(({ name }) => name)).toEqual(["zone-1"]);
  }

  test("aborts if the backup cannot be written", async () => {
    const host = await lost.survivor(1);
    await writeFile(join(host.persistent, "backups"), "a file where a folder should be");
    expect(recoveryFailure(await host.recover(ANONYMOUS))).toMatchObject({ code: "path_error" });
    await expectOriginalCluster(host);
  });

  test.each(["survey", "backup"])("aborts if the agent is stopped during %s", async (step) => {
    const host = await lost.survivor(1);
    const there = Promise.withResolvers<void>();
    const on = Promise.withResolvers<void>();
    const wait = async (): Promise<void> => {
      there.resolve();
      await on.promise;
    };
    const { cluster } = host.group;
    const [copy, save] = [cluster.copy.bind(cluster), host.backups.save.bind(host.backups)];
    if (step === "survey") cluster.copy = () => wait().then(copy);
    else host.backups.save = (...args) => wait().then(() => save(...args));
    const ends = host.recover(ANONYMOUS);
    await there.promise;
    const stopped = host.bootstrap[Symbol.asyncDispose]();
    on.resolve();
    await stopped;
    expect(recoveryFailure(await ends)?.details.message).toContain("stopped");
    await expectOriginalCluster(host);
  });

  test("aborts if the disk write fails", async () => {
    const host = await lost.survivor(1);
    failWriteStep(host);
    expect(recoveryFailure(await host.recover(ANONYMOUS))).toMatchObject({ code: "internal_error" });
    await expectOriginalCluster(host);
  });

  test("aborts if the cluster regains a leader before the write", async () => {
    const host = await lost.survivor(1);
    const status = host.group.replica.status.bind(host.group.replica);
    const save = host.backups.save.bind(host.backups);
    host.backups.save = async (...args) => {
      host.group.replica.status = () => ({ ...status(), leader: "peer-3" });
      return save(...args);
    };
    expect(recoveryFailure(await host.recover(ANONYMOUS))).toMatchObject({ details: { field: "action" } });
    host.group.replica.status = status;
    await expectOriginalCluster(host);
  });

  test("aborts if a short-lived leader appended entries in the meantime", async () => {
    const host = await lost.survivor(1);
    const save = host.backups.save.bind(host.backups);
    host.backups.save = async (...args) => {
      const index = host.disk.durable.entries.length + 1;
      const entries = [{ index, term: 1, kind: "noop", data: "" } as const];
      await openMemoryStores(host.disk).log.append({
        truncateFrom: null,
        entries,
        hardState: null,
        sync: true,
      });
      return save(...args);
    };
    expect(recoveryFailure(await host.recover(ANONYMOUS))).toMatchObject({ details: { field: "action" } });
    await expectOriginalCluster(host);
  });

  test("proceeds if the local log only caught up with the chosen copy", async () => {
    const entries = await buildClusterLog(zone("zone-2"));
    lost.mesh.cut(["peer-1"], ["peer-2"]); // Stops host 1 from catching up at startup.
    const behind = await lost.host(1, { entries: entries.slice(0, -1), commit: entries.length - 1 });
    const ahead = await lost.host(2, { entries, commit: entries.length });
    const save = behind.backups.save.bind(behind.backups);
    behind.backups.save = async (...args) => {
      const missing = entries.slice(behind.disk.durable.entries.length);
      const batch = { truncateFrom: null, entries: missing, hardState: null, sync: true };
      if (missing.length > 0) await openMemoryStores(behind.disk).log.append(batch);
      return save(...args);
    };
    const body = request({ nodes: [ahead.address] });
    expect(await behind.recover(body)).toMatchObject({ name: "completed", action: "recover_cluster" });
    expect(zonesOf(behind)).toContain("zone-2");
  });

  test("completes once the state is persisted, even if a later error occurs", async () => {
    const other = await lost.survivor(2, ["zone-2"]);
    const fresh = await lost.host(9);
    const { cluster } = fresh.group;
    const recover = cluster.recover.bind(cluster);
    cluster.recover = async (...args) => {
      await recover(...args);
      throw new AppError("quorum_lost", { leader: null, missing: [] });
    };
    const body = request({ nodes: [other.address], maxRetries: 1 });
    expect(await fresh.recover(body)).toMatchObject({ name: "completed" });
    const steps = fresh.bootstrap.steps.map(({ name }) => name);
    expect(steps).toEqual(["preflight", "survey", "backup", "write", "start"]); // No step was retried.
    expect(fresh.identity).toMatchObject({ clusterId: "c1", incarnation: 2 });
    expect(zonesOf(fresh)).toEqual(["zone-1", "zone-2"]);
  });
});
