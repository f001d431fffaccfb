import { existsSync, realpathSync } from "node:fs";
import { mkdir, symlink, writeFile } from "node:fs/promises";

import { Value } from "typebox/value";
import { expect, test, vi } from "vitest";

import { HostInventory } from "#agent/host/inventory/facts-collector.ts";
import type { FilesystemSpace } from "#agent/host/inventory/system-reader.ts";
import type { SlowFacts } from "#agent/host/inventory/slow-facts.ts";
import type { StoragePaths } from "#agent/ports/inventory.ts";
import { HostFacts } from "#shared/model/host-facts.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { never, RecordedMachine, DEFAULT_SYSTEM_FILES } from "./recorded-machine.ts";

const PATHS: StoragePaths = { persistent: "/data/p", ephemeral: "/data/e", bigstore: null };
const SLOW = { model: "From afar", physicalCores: 6, sockets: 2, virtualization: "KVM" };

function inventoryOf(machine: RecordedMachine, paths = PATHS, slow = () => Promise.resolve(SLOW)) {
  const clock = new FakeClock();
  const log = new RecordingLog();
  return { clock, log, inventory: new HostInventory({ clock, log, machine, slow }, { paths }) };
}

test("collects schema-valid facts and adds the slow facts later", async () => {
  await using machine = await RecordedMachine.of({
    ...DEFAULT_SYSTEM_FILES,
    "/proc/cpuinfo": "processor\t: 0\n",
    "/sys/dev/block/254:0/queue/rotational": "1\n",
  });
  const { clock, inventory } = inventoryOf(machine);
  await inventory.start();
  expect(Value.Check(HostFacts, inventory.current())).toBe(true);
  expect(inventory.current().live).toMatchObject({
    memory_free: 600 * 1024,
    load: [0.5, 0.25, 0.1],
    uptime_s: 1234.56,
    storage: [
      {
        kind: "persistent",
        path: "/data/p",
        size: 1000,
        free: 400,
        filesystem: "ext4",
        device: "/dev/vda1",
        rotational: true,
      },
      { kind: "ephemeral", path: "/data/e" },
    ],
  });
  await clock.until(() => inventory.current().stale.length === 0);
  expect(inventory.current().static).toMatchObject({
    cpu: { model: "From afar", physical_cores: 6, sockets: 2 },
    os: { virtualization: "KVM" },
    memory_total: 1000 * 1024,
  });
  expect(Value.Check(HostFacts, inventory.current())).toBe(true);
  inventory.close();
  await clock.advance(1);
  expect(clock.timers).toBe(0);
});

test("polls live facts every 10 s and static ones every minute; notifies on significant change and hourly", async () => {
  await using machine = await RecordedMachine.of(DEFAULT_SYSTEM_FILES);
  const { clock, inventory } = inventoryOf(machine);
  await inventory.start();
  await clock.until(() => inventory.current().stale.length === 0);
  const notifications: HostFacts[] = [];
  inventory.onChange((facts) => notifications.push(facts));
  const startedMs = clock.monotonicMs();

  await machine.write({ "/proc/uptime": "2000.00 1.00\n", "/proc/loadavg": "9.00 9.00 9.00 1/80 7\n" });
  await clock.until(() => inventory.current().live.uptime_s === 2000, 20_000);
  expect(inventory.current().live.load).toEqual([9, 9, 9]);
  expect(notifications).toEqual([]);

  await machine.write({ "/run/systemd/timesync/synchronized": "" });
  await clock.until(() => inventory.current().live.clock.synchronized === true, 20_000);
  expect(notifications.splice(0)).toHaveLength(1);

  await machine.write({ "/proc/sys/kernel/hostname": "renamed\n" });
  await clock.until(() => notifications.length === 1, 61_000);
  expect(notifications[0]).toMatchObject({
    static: { os: { hostname: "renamed" } },
    live: { uptime_s: 2000 },
  });
  const notifiedMs = clock.monotonicMs();
  expect(notifiedMs - startedMs).toBeLessThan(80_000);

  await clock.until(() => notifications.length === 2, 3_700_000, 1000);
  expect(clock.monotonicMs() - notifiedMs).toBeGreaterThanOrEqual(3_600_000);
  expect(clock.monotonicMs() - notifiedMs).toBeLessThan(3_640_000);
  inventory.close();
});

test("a failing probe keeps its last good value and is marked stale", async () => {
  await using machine = await RecordedMachine.of(DEFAULT_SYSTEM_FILES);
  const { clock, inventory } = inventoryOf(machine);
  await inventory.start();
  await machine.write({ "/proc/meminfo": "gone wrong" });
  await clock.until(() => inventory.current().stale.includes("memory"), 20_000);
  expect(inventory.current().static.memory_total).toBe(1000 * 1024);
  await machine.write({ "/proc/meminfo": "MemTotal: 8 kB\nMemFree: 4 kB\n" });
  await clock.until(() => !inventory.current().stale.includes("memory"), 20_000);
  expect(inventory.current().static.memory_total).toBe(8 * 1024);
  inventory.close();
});

test("a hung mount blocks nothing, is queried once, and its late result is used", async () => {
  const mountinfo = `${DEFAULT_SYSTEM_FILES["/proc/self/mountinfo"]}40 27 0:50 / /nfs rw - nfs4 server:/x rw\n`;
  await using machine = await RecordedMachine.of({
    ...DEFAULT_SYSTEM_FILES,
    "/proc/self/mountinfo": mountinfo,
  });
  const hung = Promise.withResolvers<FilesystemSpace>();
  let calls = 0;
  machine.overrides.space = (path) => {
    if (!path.startsWith("/nfs")) return Promise.resolve({ size: 7, free: 5 });
    calls += 1;
    return hung.promise;
  };
  const paths = { persistent: "/nfs/p", ephemeral: "/data/e", bigstore: "/nfs/b" };
  const { clock, inventory } = inventoryOf(machine, paths);
  const started = inventory.start();
  let ready = false;
  void started.then(() => (ready = true));
  await clock.until(() => ready, 1000);

  const sizes = (): unknown[] => inventory.current().live.storage.map(({ size }) => size);
  expect(sizes()).toEqual([null, 7, null]);
  expect(inventory.current().stale).toContain("storage");

  await clock.advance(35_000);
  expect(calls).toBe(1);
  expect(inventory.current().static.os.hostname).toBe("node-1");

  hung.resolve({ size: 99, free: 1 });
  await clock.until(() => !inventory.current().stale.includes("storage"), 20_000);
  expect(sizes()).toEqual([99, 7, 99]);
  inventory.close();
});

test("marks hanging slow facts stale without waiting for them", async () => {
  await using machine = await RecordedMachine.of(DEFAULT_SYSTEM_FILES);
  const { clock, log, inventory } = inventoryOf(machine, PATHS, () => never());
  await inventory.start();
  await clock.until(() => log.matching("timed out").length > 0, 40_000);
  expect(inventory.current().stale).toEqual(["slow"]);
  const refreshed = inventory.refresh();
  await clock.advance(10);
  expect((await refreshed).static.cpu.model).toBe("Some CPU");
  inventory.close();
});

test("retries slow facts until they succeed", async () => {
  await using machine = await RecordedMachine.of(DEFAULT_SYSTEM_FILES);
  let calls = 0;
  const { clock, inventory } = inventoryOf(machine, PATHS, async () => {
    calls += 1;
    if (calls < 3) throw new Error("the machine was busy");
    return { model: "Some CPU", physicalCores: 1, sockets: 1, virtualization: "kvm" };
  });
  await inventory.start();
  await clock.until(() => inventory.current().static.os.virtualization === "kvm", 200_000);
  expect(inventory.current().stale).toEqual([]);
  await clock.advance(200_000);
  expect(calls).toBe(3);
  inventory.close();
});

test("reports the host's mount point for a directory that is bind-mounted onto itself", async () => {
  await using machine = await RecordedMachine.of({
    ...DEFAULT_SYSTEM_FILES,
    "/proc/self/mountinfo": [
      "27 1 254:0 / / ro,relatime - ext4 /dev/vda1 rw",
      "40 27 254:0 /data/p /data/p rw,relatime - ext4 /dev/vda1 rw",
      "41 27 8:3 / /srv rw - xfs /dev/sdb3 rw",
      "42 27 8:3 /e /data/e rw - xfs /dev/sdb3 rw",
    ].join("\n"),
  });
  const { inventory } = inventoryOf(machine, { persistent: "/data/p", ephemeral: "/data/e", bigstore: null });
  await inventory.start();
  const mountPoints = inventory.current().live.storage.map(({ mount_point }) => mount_point);
  expect(mountPoints).toEqual(["/", "/data/e"]);
  inventory.close();
});

test("measures a missing directory at its nearest ancestor, following symlinks", async () => {
  await using machine = await RecordedMachine.of(DEFAULT_SYSTEM_FILES);
  await mkdir(`${machine.root}/big`);
  await symlink(`${machine.root}/big`, `${machine.root}/link`);
  await machine.write({
    "/proc/self/mountinfo": `${DEFAULT_SYSTEM_FILES["/proc/self/mountinfo"]}40 27 8:3 / ${machine.root}/big rw - xfs /dev/sdb3 rw\n`,
    "/sys/class/block/sdb/queue/rotational": "0",
    "/sys/class/block/sdb/sdb3/partition": "3",
  });
  await symlink("sdb/sdb3", `${machine.root}/sys/class/block/sdb3`);
  machine.overrides.realPath = (path) =>
    existsSync(path) ? Promise.resolve(realpathSync(path)) : Promise.reject(new Error(`no ${path}`));
  const { clock, inventory } = inventoryOf(machine);
  await inventory.start();
  inventory.setPaths({ persistent: `${machine.root}/link/not/yet`, ephemeral: "/data/e", bigstore: null });
  expect(inventory.paths().persistent).toContain("/link/not/yet");
  await clock.until(() => inventory.current().live.storage[0]?.device === "/dev/sdb3", 1000);
  expect(inventory.current().live.storage[0]).toMatchObject({
    path: `${machine.root}/link/not/yet`,
    mount_point: `${machine.root}/big`,
    filesystem: "xfs",
    rotational: false,
  });
  inventory.close();
});

test("reads slow facts once per boot, and again if the cache file is damaged", async () => {
  const bootId = "/proc/sys/kernel/random/boot_id";
  await using machine = await RecordedMachine.of({ ...DEFAULT_SYSTEM_FILES, [bootId]: "first\n" });
  const cacheFile = `${machine.root}/hardware.json`;
  let calls = 0;
  const slow = async (): Promise<SlowFacts> => {
    calls += 1;
    return SLOW;
  };
  const startAgain = async (): Promise<number> => {
    const clock = new FakeClock();
    const inventory = new HostInventory(
      { clock, log: new RecordingLog(), machine, slow },
      { paths: PATHS, cacheFile },
    );
    await inventory.start();
    // Poll in real time, because the fake clock does not wait for disk I/O.
    await vi.waitFor(async () => {
      await clock.advance(100);
      expect(inventory.current().static.os.virtualization).toBe("KVM");
    });
    inventory.close();
    return calls;
  };
  expect(await startAgain()).toBe(1);
  expect(await startAgain()).toBe(1);
  await writeFile(cacheFile, "{}");
  expect(await startAgain()).toBe(2);
  await machine.write({ [bootId]: "second\n" });
  expect(await startAgain()).toBe(3);
  expect(await startAgain()).toBe(3);
});

test("slow facts that arrive after close are not written to the data directory", async () => {
  await using machine = await RecordedMachine.of({
    ...DEFAULT_SYSTEM_FILES,
    "/proc/sys/kernel/random/boot_id": "first\n",
  });
  const cacheFile = `${machine.root}/hardware.json`;
  const slow = async (): Promise<SlowFacts> => {
    inventory.close();
    return SLOW;
  };
  const inventory = new HostInventory(
    { clock: new FakeClock(), log: new RecordingLog(), machine, slow },
    { paths: PATHS, cacheFile },
  );
  await inventory.start();
  expect((await inventory.refresh()).static.os.virtualization).toBe("KVM");
  expect(existsSync(cacheFile)).toBe(false);
});
