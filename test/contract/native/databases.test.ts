import { afterEach, beforeEach, describe, expect, test } from "vitest";

import type { FoundBackup } from "#agent/ports/database-backups.ts";
import type { EngineReport } from "#shared/model/engine-status.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { liveJobs } from "#shared/registry/queries/jobs.ts";
import type { TaskOutcome } from "#shared/registry/records/job.ts";
import { OrchestratorCli } from "#test/contract/orchestrator/cli-fixture.ts";

let cli: OrchestratorCli;

beforeEach(async () => {
  cli = await OrchestratorCli.start();
  await cli.muster("zones create zone");
  const engines = [{ uuid: "db", name: "db", engine: "redis" as const }];
  await cli.api.registry.submit({ type: "member.update", peer: "peer-2", engines }, { by: "agent" });
  await cli.muster("nodes register db --zone 1 --uri tnt2.public.i:6379");
});
afterEach(() => cli.close());

/** Reports `outcome` for the next host task, as the database's host would. Resolves with the task. */
function completeHostTask(outcome: TaskOutcome, log: readonly string[] = []): Promise<unknown> {
  const { registry } = cli.api;
  return new Promise((resolve) => {
    const watch = registry.onChange(() => {
      const [job] = liveJobs(registry.state);
      const step = job?.ops[0]?.steps[0];
      if (job === undefined || step?.do !== "hosts") return;
      watch[Symbol.dispose]();
      resolve({ work: step.work, ...step.tasks[0] });
      const { id, turn } = job;
      const report: Command = { type: "job.report", id, turn, task: 0, log: [...log], outcome };
      setImmediate(() => void registry.submit(report, { by: "agent" }));
    });
  });
}

test("databases resync sends the task to the database's host", async () => {
  const requestedTask = completeHostTask({ ok: true, result: { copy: "/srv/x" } }, [
    "The replica's previous data is retained in /srv/x.",
  ]);
  expect(await cli.muster("databases resync db")).toBe(
    "The replica's previous data is retained in /srv/x.\nresynced db",
  );
  const params = { node: "db", keeps: true };
  expect(await requestedTask).toMatchObject({ work: "databases.renew", peer: "peer-2", params });
});

test("databases resync passes on --discard and prints the host's error", async () => {
  const facts = { what: "resync the replica", reason: "this replica is the primary" };
  const requestedTask = completeHostTask({ ok: false, error: { kind: "change_refused", facts } });
  expect(await cli.muster("databases resync DB --discard")).toMatch(
    /cannot resync the replica: this replica is the primary/,
  );
  expect(await requestedTask).toMatchObject({ params: { node: "db", keeps: false } });
});

test("only declared databases can be reinitialized", async () => {
  const { status, json } = await cli.api.call("POST", "/muster/v1/databases/uuid-1/renew", {});
  expect({ status, json }).toMatchObject({ status: 404, json: { error: { code: "not_found" } } });
  await cli.muster("nodes register tnt3 --zone 1 --uri tnt3.public.i:1");
  expect(await cli.muster("databases resync tnt3")).toMatch(/does not exist|not found|there is no/);
});

test.each([
  ["a replica", "follow", "other"],
  ["the primary while the replica syncs", "down", "db"],
])("databases backup uses %s", async (_what, state, node) => {
  const engines = [{ uuid: "other", name: "other", engine: "redis" as const }];
  await cli.api.registry.submit({ type: "member.update", peer: "peer-1", engines }, { by: "agent" });
  await cli.muster("nodes register other --zone 1 --uri tnt1.public.i:6379");
  await cli.muster("replicasets create db other");
  await cli.muster("topology apply");
  for (const [peer, uuid] of Object.entries({ "peer-2": "db", "peer-1": "other" })) {
    const report = {
      version: "7.0.15",
      position: "",
      takesWrites: uuid === "db",
      replication: [{ state, error: null }],
    };
    cli.api.databases.set(peer, [{ uuid, applied: 1, error: null, report: report as never }]);
  }
  const requestedTask = completeHostTask({ ok: true, result: {} });
  const { status, json } = await cli.api.call("POST", "/muster/v1/databases/db/backup");
  expect(status, JSON.stringify(json)).toBe(202);
  expect(await requestedTask).toMatchObject({ work: "databases.backup", params: { node } });
});

test("database listings show engine warnings and overdue backups", async () => {
  const report = {
    version: "7.0.15",
    takesWrites: true,
    position: "",
    requestsPerSecond: 1,
    dataBytes: 2 ** 20,
    warning: "the append-only file: /srv lacks 5 MiB",
    replication: [],
  } as unknown as EngineReport;
  const backup = { newestMs: null, ownMs: null, isLate: false, error: "no room", failedMs: 5 };
  cli.api.databases.set("peer-2", [{ uuid: "db", applied: 1, error: null, report, backup }]);
  await cli.muster("replicasets create db");
  await cli.muster("topology apply");
  const late = "LATE  database db has no backup: no room; run `muster databases backup db` to retry";
  const note = "db: the append-only file: /srv lacks 5 MiB";
  const databases = (await cli.muster("databases")).split("\n");
  expect(databases[1]).toMatch(/^db +tnt2\.public\.i +redis 7\.0\.15 +primary +1\.0 MiB /);
  expect(databases.slice(2)).toEqual([note, late]);
  expect((await cli.muster("nodes")).split("\n")).toContain(note);
  const sets = (await cli.muster("replicasets")).split("\n");
  expect(sets).toEqual(expect.arrayContaining([note, late]));
  expect(await cli.muster("databases backups")).toContain(late);

  const healthy = { ...backup, error: null, newestMs: 7 };
  cli.api.databases.set("peer-2", [{ uuid: "db", applied: 1, error: null, report, backup: healthy }]);
  expect(await cli.muster("databases")).not.toContain("LATE");
  cli.api.databases.set("peer-2", [{ uuid: "db", applied: 1, error: null, report }]);
  expect(await cli.muster("databases"), "switched off").not.toContain("LATE");
});

describe("a backup", () => {
  const makeBackup = (id: string, replicaset: string, at: number, peer: string): FoundBackup => ({
    version: 1,
    id,
    replicaset,
    node: "db",
    host: "tnt2.public.i",
    engine: "redis",
    engineVersion: "7.0.15",
    at,
    position: "",
    bytes: 1,
    sha256: "",
    memoryBytes: 1,
    checked: "opened",
    job: null,
    peer,
  });

  beforeEach(async () => {
    await cli.muster("replicasets create db");
    await cli.muster("topology apply");
    const engines = [{ uuid: "spare", name: "spare", engine: "redis" as const }];
    await cli.api.registry.submit({ type: "member.update", peer: "peer-1", engines }, { by: "agent" });
    cli.api.databases.set("peer-2", [{ uuid: "db", applied: 1, error: null, report: null }]);
    const set = [...cli.api.registry.state.replicaSets.keys()][0] ?? "";
    cli.api.alive.add("peer-3");
    cli.api.backups = [
      makeBackup("new", set, 5000, "peer-1"),
      makeBackup("old", set, 1000, "peer-2"),
      makeBackup("else", "x", 9, "peer-1"),
    ];
  });

  test("is restored only with --force, on the named node, from a host that has it", async () => {
    expect(await cli.muster("databases restore db")).toBe(
      "muster: this would restore db from backup new (taken 1970-01-01T00:00:05Z) and roll back all later writes; each replica would retain its previous data on disk; use --force to confirm",
    );
    const requestedTask = completeHostTask({ ok: true, result: {} }, [
      "The replica's previous data is retained in /srv/x.",
    ]);
    expect(await cli.muster("databases restore db --force")).toBe(
      "The replica's previous data is retained in /srv/x.\ndb was restored from backup new (taken 1970-01-01T00:00:05Z) and accepts writes",
    );
    const params = { node: "db", backup: "new", from: "peer-1" };
    expect(await requestedTask).toMatchObject({ work: "databases.restore", peer: "peer-2", params });
    const localRestoreTask = completeHostTask({ ok: true, result: {} });
    await cli.muster("databases restore db old --force");
    expect(await localRestoreTask, "its own host has it").toMatchObject({
      params: { backup: "old", from: "peer-2" },
    });
    expect(await cli.muster("databases restore db none")).toMatch(
      /backup none was not found; run `muster databases/,
    );
  });

  test("on an unreachable host is reported as omitted in lists and restores", async () => {
    const listed = async () => (await cli.api.call("GET", "/muster/v1/databases/backups")).json;
    expect((await listed()).not_reached).toEqual([]);
    expect(await cli.muster("databases backups")).not.toContain("no response");
    cli.api.alive.delete("peer-1");
    expect(await listed()).toMatchObject({ backups: [{ id: "old" }], not_reached: ["tnt1.public.i"] });
    for (const command of ["backups", "restore db", "restore db new"])
      expect(await cli.muster(`databases ${command}`)).toContain("no listing from tnt1.public.i, so");
    void completeHostTask({ ok: true, result: {} });
    expect(await cli.muster("databases restore db --force")).toMatch(/backup old.*\nno listing from tnt1/);
    const refused = await cli.api.call("POST", "/muster/v1/databases/db/restore", { backup: "new" });
    expect(refused.json.error.message).toContain("the backup new (no response from tnt1.public.i)");
    cli.api.unresponsiveBackupPeers.add("peer-2");
    expect(await cli.muster("databases backups")).toMatch(/^no backups on the reachable hosts[^]*tnt1.*tnt2/);
  });

  test("cannot be restored by viewers, or from what does not exist", async () => {
    const path = "/muster/v1/databases/db/restore";
    expect((await cli.api.asViewer("POST", path, { backup: "new" })).status).toBe(403);
    expect((await cli.api.call("POST", path, { backup: "none" })).status).toBe(404);
    expect((await cli.api.call("POST", "/muster/v1/databases/x/restore", { backup: "new" })).status).toBe(
      404,
    );
  });
});
