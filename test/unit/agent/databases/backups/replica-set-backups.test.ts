import { setImmediate } from "node:timers/promises";

import { expect, test } from "vitest";

import { permissiveLocator } from "#test/support/database-path-locator.ts";
import { ReplicaSetBackups } from "#agent/databases/backups/replica-set-backups.ts";
import type { BackupStore } from "#agent/lib/backup-store/store-interface.ts";
import type { EngineReport, EngineStatus } from "#shared/model/engine-status.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { SET, withReplicaSet } from "#test/support/fleet/replica-set-builder.ts";
import type { DatabaseBackup } from "#shared/model/database-backups.ts";

test("shutdown does not wait for a hung backup store", async () => {
  const clock = new FakeClock();
  const listCalled = Promise.withResolvers<void>();
  const list = () => {
    listCalled.resolve();
    return new Promise<never>(() => {});
  };
  const deps = {
    registry: new LocalRegistry(),
    self: "peer-1",
    clock,
    log: new RecordingLog(),
    store: { place: "/mnt", list } as unknown as BackupStore<DatabaseBackup>,
    statusOf: async () => null,
  };
  const source = {
    uuid: "a",
    name: "a",
    kind: "redis",
    locate: permissiveLocator,
    managed: true,
    agentDir: "/srv",
    workDir: "/srv",
    engine: {} as never,
  } as const;
  const scheduler = new ReplicaSetBackups(deps, [source], { intervalMs: 1000, keepMs: 1 });
  scheduler.start();
  await listCalled.promise;
  let isOver = false;
  void scheduler[Symbol.asyncDispose]().then(() => (isOver = true));
  await clock.advance(1000);
  expect(isOver).toBe(true);
});

test("a backup on a replica waits for the primary's position at request time", async () => {
  const clock = new FakeClock();
  const registry = new LocalRegistry({ clock });
  registry.replace(withReplicaSet(["a", "b"]).state);
  const grant = {
    type: "master.grant",
    replicaset: SET,
    term: 0,
    node: "a",
    position: null,
    version: 1,
  } as const;
  expect((await registry.submit(grant, { by: "test" })).result.ok).toBe(true);
  const at = (changes: number) => ({ position: `{"1":${changes}}` }) as EngineReport;
  let replicaChanges = 4;
  const engine = {
    report: async () => at(replicaChanges),
    dump: () => Promise.reject(new Error(`written with ${replicaChanges} changes`)),
    releaseDump: async () => {},
  } as never;
  const statusOf = async () => ({ report: at(5) }) as EngineStatus;
  const store = { place: "/mnt", list: async () => [] } as unknown as BackupStore<DatabaseBackup>;
  const deps = { registry, self: "peer-2", clock, log: new RecordingLog(), store, statusOf };
  const source = {
    uuid: "b",
    name: "b",
    kind: "tarantool",
    locate: permissiveLocator,
    managed: true,
    agentDir: "/",
    workDir: "/",
    engine,
  } as const;
  await using scheduler = new ReplicaSetBackups(deps, [source], { intervalMs: 0, keepMs: 1 });
  /** Runs a backup and returns its error. Yields between ticks because fake time does not wait for disk I/O. */
  const backupError = async (onTick: (n: number) => void = () => {}): Promise<string> => {
    const errors: string[] = [];
    void scheduler.take("b", null, new AbortController().signal).catch((error) => errors.push(String(error)));
    for (let n = 0; errors.length === 0; n += 1) {
      onTick(n);
      await clock.advance(1000);
      await setImmediate();
    }
    return errors[0] ?? "";
  };
  expect(await backupError((n) => (replicaChanges = n < 5 ? 4 : 6))).toContain("written with 6 changes");
  replicaChanges = 4;
  expect(await backupError()).toContain("did not catch up with the primary");
});
