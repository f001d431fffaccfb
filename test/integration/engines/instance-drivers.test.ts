import { execFile, execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { accessSync, constants, existsSync, readFileSync } from "node:fs";
import { mkdir, mkdtemp, readFile, rename, rm, rmdir, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";

import { describe, expect, test, vi } from "vitest";

import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import { ProcessTrees } from "#agent/host/supervision/process-tree.ts";
import { IsolatedDriver } from "#agent/instances/drivers/systemd-unit-driver.ts";
import { ControlGroups } from "#agent/instances/drivers/control-groups.ts";
import { delegateControllers } from "#agent/instances/drivers/cgroup-delegation.ts";
import { deliveryOf } from "#agent/instances/drivers/delivered-secrets.ts";
import type { LaunchSpec, Runner } from "#agent/instances/drivers/driver-interface.ts";
import { FakeDriver } from "#agent/instances/drivers/fake-driver.ts";
import { InstancePortAllocator } from "#agent/instances/drivers/port-allocator.ts";
import { readOutputLog } from "#agent/instances/drivers/output-reader.ts";
import { ProcessDriver } from "#agent/instances/drivers/process-driver.ts";
import { usageOf } from "#agent/instances/drivers/resource-usage.ts";
import { FENCE_FILE } from "#agent/instances/leases.ts";
import { OUTPUT_BYTES_MAX } from "#agent/lib/child-environment.ts";
import { hasProgram } from "#agent/host/programs/find-program.ts";
import { uptimeMs } from "#agent/host/supervision/uptime.ts";
import { asUser } from "#agent/host/supervision/run-as-user.ts";
import { driverSuite, type DriverHarness } from "#test/support/suites/instance-drivers.ts";
import { expectWorkloadUsage, WORKLOAD_SCRIPT } from "#test/support/instances/instance-resource-usage.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { FakeSystemdUnits } from "#test/support/fake-systemd-units.ts";

const LONG = { timeout: 30_000 };
const run = promisify(execFile);

const PROGRAMS: Readonly<Record<string, readonly [string, ...string[]]>> = {
  sleeper: ["sleep", "1000"],
  // This program's child escapes its process group and session.
  escaper: ["sh", "-c", "setsid sleep 1001 & exec sleep 1002"],
  teller: ["sh", "-c", 'env | sort; id -un; exit "$OSP_CODE"'],
  missing: ["/no/such/program"],
  noisy: ["sh", "-c", "head -c 50m /dev/zero | tr '\\0' x; echo; echo the end; exit 1"],
  // After the first memory check, this program leaves an orphan in its session, which takes the memory.
  // The orphan may start its `sleep` before it is killed, so that must not hold the pipe open.
  daemonizer: [
    "bash",
    "-c",
    "sleep 3; (bash -c 'x=$(head -c 100m /dev/zero | tr \"\\0\" x); sleep 1000 >/dev/null; true' &) | cat; echo orphan ended",
  ],
  hoarder: ["bash", "-c", "x=$(head -c 100m /dev/zero | tr '\\0' x); sleep 1000; true"],
  pool: [
    "python3",
    "-c",
    "import threading as t, time; e = t.Event(); [t.Thread(target=e.wait, daemon=True).start() for _ in range(60)]; print('60 threads', flush=True); time.sleep(1000)",
  ],
  // The file that this program writes stays in the page cache.
  worker: ["sh", "-c", `${WORKLOAD_SCRIPT}; echo done; sleep 1000`],
  eater: ["sh", "-c", "head -c 300m /dev/zero | tail"],
};

function launchOf(uuid: string, home: string): LaunchSpec {
  const same = { name: `${uuid}.example`, run: 7, memory: 128, vcpus: 1, nics: [], params: {}, disks: [] };
  return { uuid, system: "sleeper", installed: 1, resolvedNics: [], home, untilMs: null, ...same };
}

interface ProcessHarness extends DriverHarness {
  readonly directory: string;
  open(user?: string): Runner;
}

async function createProcessHarness(
  groups: ControlGroups | null,
  units?: FakeSystemdUnits,
): Promise<ProcessHarness> {
  const root = await mkdtemp(join(tmpdir(), "muster-instances-"));
  execFileSync("chmod", ["755", root]);
  const directory = join(root, "run");
  const uuids = new Set<string>();
  const open = (user: string | null = null): Runner => {
    const images = Object.entries(PROGRAMS).map(
      ([name, command]) => ({ name, kind: "process", command, user }) as const,
    );
    const ports = new InstancePortAllocator();
    const onEnd = (): void => undefined;
    const end = async (uuid: string): Promise<void> => {
      await run("bash", [FENCE_FILE, directory, uuid]);
    };
    const unisolated = new ProcessDriver(
      { clock: new SystemClock(), log: new RecordingLog(), uptimeMs, end, onEnd },
      { directory, groups, imageSettings: images, ports },
    );
    if (units === undefined) return unisolated;
    const privileged = units.carryOut;
    return new IsolatedDriver(
      { clock: new SystemClock(), log: new RecordingLog(), privileged, unisolated, ports, onEnd },
      { directory, local: root, imageSettings: images },
    );
  };
  const driver = open();
  return {
    driver,
    directory,
    open,
    reopen: () => open(),
    launch: async (n) => {
      const uuid = `drv-${n}`;
      uuids.add(uuid);
      const home = join(root, uuid, "home");
      await mkdir(home, { recursive: true });
      return launchOf(uuid, home);
    },
    [Symbol.asyncDispose]: async () => {
      for (const uuid of uuids) {
        await driver.kill(uuid);
        await driver.clearState(uuid);
      }
      await rm(root, { recursive: true });
    },
  };
}

const groups = await ControlGroups.open();

describe("fake", () => {
  driverSuite(async () => {
    const runs = new Map();
    return {
      driver: new FakeDriver(runs),
      reopen: () => new FakeDriver(runs),
      launch: async (n) => launchOf(`drv-${n}`, "/"),
      [Symbol.asyncDispose]: async () => undefined,
    };
  });
});

describe("process", () => {
  driverSuite(() => createProcessHarness(null));
});

test.for(["killAndKeepStopped", "requestStop", "kill"] as const)(
  "a program is stopped even if its state files cannot be written: %s",
  LONG,
  async (how) => {
    await using harness = await createProcessHarness(null);
    const { driver, directory } = harness;
    const launch = await harness.launch(1);
    await driver.start(launch);
    // A directory at each file's path makes writes fail, as a full disk would.
    const notes = ["asked", "reason"].map((name) => join(directory, launch.uuid, name));
    for (const note of notes) await mkdir(note);
    await driver[how](launch.uuid, "its disk is full");
    await vi.waitFor(
      async () => expect(await driver.inspect(launch.uuid)).toMatchObject({ state: "ended" }),
      LONG,
    );
    for (const note of notes) await rmdir(note);
  },
);

test("a unit's exit code, exit time and last output are reported", async () => {
  using units = new FakeSystemdUnits();
  await using harness = await createProcessHarness(null, units);
  const before = Date.now();
  await harness.driver.start({ ...(await harness.launch(1)), system: "teller", params: { code: "3" } });
  await vi.waitFor(async () => expect((await harness.driver.inspect("drv-1")).state).toBe("ended"), LONG);
  const ended = await harness.reopen().inspect("drv-1");
  const outputTail = expect.stringContaining("OSP_CODE=3") as string;
  expect(ended).toMatchObject({ well: false, why: "exited with code 3", code: 3, outputTail });
  const { at = 0 } = ended as { readonly at?: number };
  expect(at).toBeGreaterThanOrEqual(before);
  expect(at).toBeLessThanOrEqual(Date.now());
});

test("a unit is killed even if the agent stopped before recording its start", async () => {
  using units = new FakeSystemdUnits();
  await using harness = await createProcessHarness(null, units);
  await harness.driver.start(await harness.launch(1));
  await rm(join(harness.directory, "drv-1", "apart.json"));
  await harness.reopen().kill("drv-1");
  expect(await units.carryOut({ do: "take", unit: "instance-drv-1", folders: [] })).toEqual({});
});

test("concurrent inspections collect a unit's exit status once", async () => {
  using units = new FakeSystemdUnits();
  await using harness = await createProcessHarness(null, units);
  const { driver } = harness;
  await driver.start(await harness.launch(1));
  await driver.kill("drv-1");
  const [first, second] = await Promise.all([driver.inspect("drv-1"), driver.inspect("drv-1")]);
  expect(second).toBe(first);
});

describe("isolated process", () => {
  driverSuite(async () => {
    const units = new FakeSystemdUnits();
    const harness = await createProcessHarness(null, units);
    const dispose = async (): Promise<void> => {
      await harness[Symbol.asyncDispose]();
      units[Symbol.dispose]();
    };
    return { ...harness, [Symbol.asyncDispose]: dispose };
  });
});

test.each([false, true])(
  "a delivery lasts exactly as long as its process (isolated: %s)",
  async (isIsolated) => {
    using units = new FakeSystemdUnits();
    await using harness = await createProcessHarness(null, isIsolated ? units : undefined);
    const [launch, driver] = [await harness.launch(1), harness.open()];
    const delivery = deliveryOf([{ kind: "secret", name: "key", value: "hunter2" }], 7);
    await driver.start({ ...launch, delivery });
    expect(await harness.reopen().inspect(launch.uuid)).toMatchObject({ state: "up", delivery });
    await driver.kill(launch.uuid);
    await driver.start(launch);
    expect(await harness.reopen().inspect(launch.uuid)).not.toHaveProperty("delivery");
    await driver.recordDelivery(launch.uuid, delivery);
    expect(await harness.reopen().inspect(launch.uuid)).toMatchObject({ state: "up", delivery });
  },
);

test.each(["started.json", "apart.json"])(
  "a program from before a reboot counts as failed even if it exited with 0 (%s)",
  async (file) => {
    using units = new FakeSystemdUnits();
    await using harness = await createProcessHarness(null, file === "apart.json" ? units : undefined);
    const launch = { ...(await harness.launch(1)), system: "teller", params: { code: "0" } };
    await harness.driver.start(launch);
    await vi.waitFor(
      async () => expect(await harness.driver.inspect("drv-1")).toMatchObject({ state: "ended", well: true }),
      LONG,
    );
    const path = join(harness.directory, "drv-1", file);
    const started = JSON.parse(await readFile(path, "utf8")) as { boot: string };
    expect(started.boot).toContain(readFileSync("/proc/sys/kernel/random/boot_id", "utf8").trim());
    await writeFile(path, JSON.stringify({ ...started, boot: "another one" }));
    expect(await harness.reopen().inspect("drv-1")).toMatchObject({
      state: "ended",
      well: false,
      why: "the host was restarted",
    });
    // A corrupt start record counts as absent, so it does not block a start.
    await writeFile(path, "\0\0");
    const next = harness.reopen();
    expect([await next.list(), await next.inspect("drv-1")]).toEqual([[], { state: "absent" }]);
  },
);

describe.skipIf(groups === null)("process in cgroups (skipped if none can be created)", () => {
  driverSuite(() => createProcessHarness(groups));

  test("a process that exceeds its memory limit is killed", async () => {
    await using harness = await createProcessHarness(groups);
    const launch = { ...(await harness.launch(1)), system: "eater", memory: 32 };
    await harness.driver.start(launch);
    await vi.waitFor(async () => {
      expect((await harness.driver.inspect(launch.uuid)).state).toBe("ended");
    }, LONG);
    const why = "killed for exceeding the memory limit of 32 MiB; raise its `memory`";
    expect(await harness.driver.inspect(launch.uuid)).toMatchObject({ well: false, why });
  });
});

test.each([
  ["if available", groups],
  ["disabled", null],
])("resource usage is counted: cgroups %s", async (_how, some) => {
  await using harness = await createProcessHarness(some);
  await harness.driver.start({ ...(await harness.launch(1)), system: "worker", memory: 256 });
  const output = join(harness.directory, "drv-1", "output.log");
  await vi.waitFor(async () => expect(await readFile(output, "utf8")).toMatch(/done\n$/), LONG);
  expectWorkloadUsage((await harness.driver.usage())[0]);
});

test("without cgroups, a process that exceeds its memory limit is killed and the reason reported", async () => {
  await using harness = await createProcessHarness(null);
  const launch = { ...(await harness.launch(1)), system: "hoarder", memory: 64 };
  await harness.driver.start(launch);
  await vi.waitFor(async () => {
    const why = "killed for exceeding the memory limit of 64 MiB; raise its `memory`";
    expect(await harness.driver.inspect(launch.uuid)).toMatchObject({ state: "ended", well: false, why });
  }, LONG);
});

/** Gives a start record the form that 0.6.0 wrote. */
async function forgetDefaults(file: string, fields: object = {}): Promise<void> {
  const record = JSON.parse(await readFile(file, "utf8")) as object;
  await writeFile(file, JSON.stringify({ ...record, defaults: undefined, ...fields }));
}

test("in a unit without the memory controller, a process is killed at its limit unless it started without that", async () => {
  using units = new FakeSystemdUnits();
  await using harness = await createProcessHarness(null, units);
  const start = async (driver: typeof harness.driver, n: number, memory: number) =>
    driver.start({ ...(await harness.launch(n)), system: "hoarder", memory });
  for (const n of [1, 2]) await start(harness.driver, n, 4096);
  await harness.driver[Symbol.asyncDispose]();
  await forgetDefaults(join(harness.directory, "drv-1", "apart.json"), { memory: 64 });
  await forgetDefaults(join(harness.directory, "drv-2", "apart.json"), { memory: 64, enforcesMemory: true });
  await using next = harness.reopen();
  await start(next, 3, 64);
  const killed = {
    state: "ended",
    why: "killed for exceeding the memory limit of 64 MiB; raise its `memory`",
  };
  await vi.waitFor(async () => {
    expect(await Promise.all([1, 2, 3].map((n) => next.inspect(`drv-${n}`)))).toMatchObject([
      {
        state: "up",
        isOverLimit: true,
        missingDefaults: ["private_ports", "memory_limit", "private_ipc", "private_network"],
      },
      killed,
      killed,
    ]);
  }, LONG);
});

test.each([
  [{ listenAddress: "10.0.0.1" }, undefined],
  [{ listenAddress: "::1" }, undefined],
  [{ listenAddress: "0.0.0.0" }, ["private_ports"]],
  [{ listenAddress: "::" }, ["private_ports"]],
  [{}, ["private_ports"]],
])(
  "without a unit, the defaults of a process that 0.6.0 started with %j are inferred",
  async (given, missing) => {
    await using harness = await createProcessHarness(null);
    await harness.driver.start({ ...(await harness.launch(1)), ...given });
    expect(await harness.driver.inspect("drv-1")).not.toHaveProperty("missingDefaults");
    await harness.driver[Symbol.asyncDispose]();
    await forgetDefaults(join(harness.directory, "drv-1", "started.json"));
    await using next = harness.reopen();
    const status = await next.inspect("drv-1");
    expect(status.state === "up" && status.missingDefaults).toEqual([...(missing ?? []), "private_network"]);
  },
);

test("without cgroups, an adopted instance's later orphan is killed for exceeding the memory limit", async () => {
  await using harness = await createProcessHarness(null);
  await harness.driver.start({ ...(await harness.launch(1)), system: "daemonizer", memory: 64 });
  await harness.driver[Symbol.asyncDispose]();
  await using next = harness.reopen();
  await vi.waitFor(async () => {
    expect(await next.inspect("drv-1")).toMatchObject({
      outputTail: expect.stringContaining("orphan ended"),
    });
  }, LONG);
});

test("idle thread stacks do not count toward the memory limit (needs python3)", async ({ skip }) => {
  skip(!(await hasProgram("python3")), "there is no python3");
  await using harness = await createProcessHarness(null);
  await harness.driver.start({ ...(await harness.launch(1)), system: "pool", memory: 128 });
  const output = join(harness.directory, "drv-1", "output.log");
  await vi.waitFor(async () => expect(await readFile(output, "utf8")).toBe("60 threads\n"), LONG);
  expect((await harness.driver.inspect("drv-1")).state).toBe("up");
});

test("killing an instance also kills processes that left its session", async () => {
  await using harness = await createProcessHarness(null);
  const launch = { ...(await harness.launch(1)), system: "escaper" };
  const running = async () =>
    (await run("ps", ["-eo", "args"])).stdout.split("\n").filter((line) => /^sleep 100[12]$/.test(line));
  await harness.driver.start(launch);
  await vi.waitFor(async () => expect(await running()).toHaveLength(2), LONG);
  await harness.driver.kill(launch.uuid);
  expect(await running()).toEqual([]);
});

test("a program gets its instance's variables and user, and its exit status survives an agent restart", async () => {
  await using harness = await createProcessHarness(null);
  const isRoot = process.getuid?.() === 0;
  const driver = isRoot ? harness.open("nobody") : harness.driver;
  const base = { ...(await harness.launch(1)), system: "teller" };
  const disks = [{ uuid: "d-1", path: base.home, size: 10 }];
  await driver.start({ ...base, disks, params: { code: "3", "api-url": "http://a" } });
  await vi.waitFor(async () => expect((await driver.inspect("drv-1")).state).toBe("ended"), LONG);
  expect(await harness.reopen().inspect("drv-1")).toMatchObject({
    state: "ended",
    run: 7,
    well: false,
    why: "exited with code 3",
    code: 3,
    outputTail: expect.stringContaining("OSP_CODE=3"),
  });
  const outputLines = (await readFile(join(harness.directory, "drv-1", "output.log"), "utf8")).split("\n");
  expect(outputLines).toEqual(
    expect.arrayContaining(["INSTANCE_NAME=drv-1.example", "DISK_COUNT=1", "OSP_API_URL=http://a"]),
  );
  if (isRoot) expect(outputLines).toContain("nobody");
  await driver.start({ ...base, run: 8, params: { code: "0" } });
  await vi.waitFor(
    async () => expect(await driver.inspect("drv-1")).toMatchObject({ state: "ended", well: true }),
    LONG,
  );
});

test("output is rotated at the size limit, keeping the newest part", async () => {
  await using harness = await createProcessHarness(null);
  const launch = { ...(await harness.launch(1)), system: "noisy" };
  // The second run starts with full log files.
  for (const run of [1, 2]) {
    await harness.driver.start({ ...launch, run });
    await vi.waitFor(async () => expect((await harness.driver.inspect("drv-1")).state).toBe("ended"), LONG);
    const [now, before] = await Promise.all(
      ["output.log", "output.log.1"].map((name) => readFile(join(harness.directory, "drv-1", name))),
    );
    expect(now?.subarray(-10).toString()).toBe("x\nthe end\n");
    expect(now?.length).toBeLessThanOrEqual(OUTPUT_BYTES_MAX.hosted);
    expect(before?.length).toBe(OUTPUT_BYTES_MAX.hosted);
  }
});

test("output is followed across rotation, and a large burst is truncated to its end", async () => {
  const directory = await mkdtemp(join(tmpdir(), "muster-printed-"));
  const file = join(directory, "output.log");
  let after: string | null = null;
  const readNewOutput = async (more?: string): Promise<string> => {
    if (more !== undefined) await writeFile(file, more, { flag: "a" });
    const { data, next } = await readOutputLog(directory, after);
    after = next;
    return String(data);
  };
  expect([
    await readNewOutput(),
    await readNewOutput("one"),
    await readNewOutput(),
    await readNewOutput("two"),
  ]).toEqual(["", "one", "", "two"]);
  await writeFile(file, "three", { flag: "a" });
  await rename(file, `${file}.1`);
  expect([await readNewOutput(), await readNewOutput("four"), await readNewOutput("five")]).toEqual([
    "",
    "threefour",
    "five",
  ]);
  const flood = await readNewOutput(`${"x".repeat(2 ** 20)}end`);
  expect([flood.length, flood.slice(-3)]).toEqual([128 * 1024, "end"]);
  await rm(directory, { recursive: true });
});

test.skipIf(process.getuid?.() !== 0)(
  "a process run as a user has that user's supplementary groups (needs root)",
  async () => {
    await using own = await directory();
    const groups = join(own.path, "group");
    await writeFile(groups, "nogroup:x:65534:\ncertificates:x:4242:nobody\n");
    const inOther = ["--mount", "sh", "-c", 'mount --bind "$0" /etc/group && exec "$@"', groups];
    const { stdout } = await run("unshare", [
      ...inOther,
      ...asUser({ uid: 65_534, gid: 65_534 }),
      "id",
      "-G",
    ]);
    expect(stdout).toBe("65534 4242\n");
  },
);

test("each program gets a unique port, or the requested one", async () => {
  await using harness = await createProcessHarness(null);
  const own = [1, 2].map(async (n) => harness.driver.start(await harness.launch(n)));
  const ports = (await Promise.all(own)).map(({ port }) => port);
  expect(new Set(ports).size).toBe(2);
  const asking = { ...(await harness.launch(3)), system: "teller", params: { port: "8080" } };
  expect(await harness.driver.start(asking)).toMatchObject({ port: 8080 });
  await vi.waitFor(async () => {
    expect(await readFile(join(harness.directory, "drv-3", "output.log"), "utf8")).toMatch(/^PORT=8080$/m);
  }, LONG);
});

test("a failed start is rejected with the reason", async () => {
  await using harness = await createProcessHarness(null);
  const launch = await harness.launch(1);
  await expect(harness.driver.start({ ...launch, system: "rm" })).rejects.toThrow("does not offer image rm");
  await expect(harness.driver.start({ ...launch, system: "missing" })).rejects.toThrow(
    /the executable .+ was not found/,
  );
  await expect(harness.driver.start({ ...launch, untilMs: uptimeMs() })).rejects.toThrow("lease");
  expect(await harness.driver.inspect(launch.uuid)).not.toMatchObject({ state: "up" });
});

describe("cgroups v2", () => {
  // Uses a fake cgroup tree, because this machine's memory controller may be on cgroups v1.
  test("set an instance's memory and CPU limits", async () => {
    await using root = await directory();
    const own = join(root.path, "system.slice", "muster.service");
    const files = ["memory.max", "cpu.max", "cgroup.procs"];
    for (const [place, names] of [
      [own, ["cgroup.subtree_control"]],
      [join(own, "muster-instances"), ["cgroup.subtree_control"]],
      [join(own, "muster-instances", "probe"), files],
      [join(own, "muster-instances", "drv-1"), files],
    ] as const) {
      await mkdir(place, { recursive: true });
      for (const name of names) await writeFile(join(place, name), "");
    }
    // Also cover an in-process agent restart, when the agent is already in its `muster-agent` subgroup.
    for (const aside of ["", "/muster-agent"]) {
      const place = { mount: root.path, own: `0::/system.slice/muster.service${aside}\n` };
      const made = await (await ControlGroups.open(place))?.ensure("drv-1", { memory: 128, vcpus: 1.5 });
      expect(made).toEqual([join(own, "muster-instances", "drv-1")]);
    }
    const read = (name: string) => readFile(join(own, "muster-instances", "drv-1", name), "utf8");
    expect([await read("memory.max"), await read("cpu.max")]).toEqual(["134217728", "150000 100000"]);
  });

  test("report usage without double-counting I/O on stacked devices", async () => {
    await using group = await directory();
    const files = {
      "memory.current": "9000\n",
      "memory.stat": "anon 4000\nfile 5000\ninactive_file 3000\nactive_file 2000\n",
      "cpu.stat": "usage_usec 1500000\nuser_usec 1000000\n",
      "io.stat":
        "253:0 rbytes=70 wbytes=800 rios=1 wios=2 dbytes=999\n8:0 rbytes=70 wbytes=800 rios=1 wios=2\n",
    };
    for (const [name, text] of Object.entries(files)) await writeFile(join(group.path, name), text);
    expect(await usageOf(new ProcessTrees(), [{ uuid: "drv-1", pid: 0, groups: [group.path] }])).toEqual([
      { uuid: "drv-1", memory: 6000, processor: 1.5, read: 70, written: 800 },
    ]);
  });

  const [mount, controller] = findCgroupV2();
  test.skipIf(controller === undefined)(
    "are delegated by moving a service's processes to a subgroup (skipped without a v2 controller)",
    async () => {
      const service = join(mount, `muster-test-${process.pid}.service`);
      const session = join(mount, `muster-test-${process.pid}.scope`);
      const sleeper = spawn("sleep", ["1000"]);
      const enabled = `+${controller}`;
      const before = await readFile(join(mount, "cgroup.subtree_control"), "utf8");
      try {
        await delegateControllers(mount, enabled);
        for (const group of [session, service]) {
          await mkdir(group);
          await writeFile(join(group, "cgroup.procs"), String(sleeper.pid));
          if (group === session) await expect(delegateControllers(group, enabled)).rejects.toThrow("EBUSY");
        }
        await delegateControllers(service, enabled);
        const below = join(service, "muster-instances");
        await mkdir(below);
        expect(await readFile(join(below, "cgroup.controllers"), "utf8")).toBe(`${controller}\n`);
        const aside = join(service, "muster-agent");
        expect(await readFile(join(aside, "cgroup.procs"), "utf8")).toBe(`${sleeper.pid}\n`);
      } finally {
        const ended = once(sleeper, "exit");
        sleeper.kill("SIGKILL");
        await ended;
        for (const group of [
          join(service, "muster-instances"),
          join(service, "muster-agent"),
          service,
          session,
        ])
          if (existsSync(group)) await vi.waitFor(() => rmdir(group), LONG);
        if (!before.includes(String(controller)))
          await writeFile(join(mount, "cgroup.subtree_control"), `-${controller}`);
      }
    },
  );
});

/** Returns the cgroup v2 mount and one of its controllers, or no controller if it is not writable. */
function findCgroupV2(): readonly [mount: string, controller?: string] {
  for (const mount of ["/sys/fs/cgroup", "/sys/fs/cgroup/unified"]) {
    try {
      accessSync(join(mount, "cgroup.procs"), constants.W_OK);
      const [controller] = readFileSync(join(mount, "cgroup.controllers"), "utf8").trim().split(" ");
      if (controller) return [mount, controller];
    } catch {
      // This mount is missing or not writable.
    }
  }
  return ["/"];
}

async function directory(): Promise<AsyncDisposable & { readonly path: string }> {
  const path = await mkdtemp(join(tmpdir(), "muster-groups-"));
  return { path, [Symbol.asyncDispose]: () => rm(path, { recursive: true }) };
}
