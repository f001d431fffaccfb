import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { tmpdir } from "node:os";

import { Value } from "typebox/value";
import { expect, test } from "vitest";

import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import { HostInventory } from "#agent/host/inventory/facts-collector.ts";
import { HostFacts } from "#shared/model/host-facts.ts";
import { df } from "#test/support/disk-space.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";

test("facts of the local host match nproc, uname and df", async () => {
  const dir = tmpdir();
  const paths = { persistent: dir, ephemeral: "/dev/shm/not-made-yet", bigstore: null };
  const inventory = new HostInventory(
    { log: new RecordingLog(), clock: new SystemClock() },
    { paths, probeDeadlineMs: 60_000 },
  );
  // Even on a busy host every probe eventually completes, and late results are accepted.
  const settled = Promise.withResolvers<HostFacts>();
  const resolveIfComplete = (facts: HostFacts): void => {
    if (facts.stale.length === 0) settled.resolve(facts);
  };
  inventory.onChange(resolveIfComplete);
  await inventory.start();
  resolveIfComplete(await inventory.refresh());
  const facts = await settled.promise;
  inventory.close();

  expect(Value.Errors(HostFacts, facts)).toEqual([]);
  expect(facts.stale).toEqual([]);
  const { cpu, os, memory_total: total } = facts.static;
  // `nproc` respects CPU affinity but not cgroup quotas.
  expect(cpu.cores).toBeLessThanOrEqual(Number(execFileSync("nproc", { encoding: "utf8" })));
  expect(cpu.logical_cores).toBeGreaterThanOrEqual(cpu.cores);
  const memTotal = Number(/^MemTotal:\s+(\d+)/.exec(readFileSync("/proc/meminfo", "utf8"))?.[1]) * 1024;
  expect(total).toBeLessThanOrEqual(memTotal);
  expect(facts.live.memory_free).toBeGreaterThan(0);
  expect(facts.live.memory_free).toBeLessThanOrEqual(total);
  expect(os.hostname).toBe(execFileSync("uname", ["-n"], { encoding: "utf8" }).trim());
  expect(os.kernel).toBe(execFileSync("uname", ["-r"], { encoding: "utf8" }).trim());

  const columns = ["--output=target,source,fstype", dir];
  const [target, source, type] = execFileSync("df", columns, { encoding: "utf8" })
    .trim()
    .split("\n")[1]!
    .trim()
    .split(/\s+/);
  const { size, available } = df(dir);
  const [storage] = facts.live.storage;
  // Allow 1% for concurrent writers. Wrongly counting root's reserved blocks would add several percent.
  expect(Math.abs((storage?.free ?? 0) - available)).toBeLessThan(size / 100);
  expect(storage).toMatchObject({
    size,
    mount_point: target,
    device: source,
    filesystem: type,
  });
  expect(facts.static.addresses.length).toBeGreaterThan(0);
});
