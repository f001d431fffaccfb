import { mkdtempDisposable } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterAll, beforeAll, beforeEach, describe, expect, onTestFailed, test } from "vitest";

import type { IssueList } from "#shared/contract/issues-and-diagnostics.ts";
import { makeRootArchive } from "#test/support/instances/container-image.ts";
import { makeGuest, VM_SKIP_REASON } from "#test/support/instances/vm-guest.ts";
import { commandsOf, mentioned, printed } from "#test/support/manual/doc-commands.ts";

import { runAnsible, runOnControlMachine } from "./control-machine.ts";
import { SystemdHosts } from "./hosts.ts";
import { ADD_LOOP_DEVICES } from "./loop-devices.ts";
import { expectOneWriter } from "./maintenance-checks.ts";
import { MaintenanceCluster, report } from "./maintenance-cluster.ts";
import { overlaps, summaryOf, underLoad } from "./maintenance-load.ts";
import { uncompressedPackage } from "./package-setup.ts";
import { NAMES } from "./wait-for-members.ts";

// Follows docs/guides/PATCHING.md on three hosts, while the clients on a fourth are at work. The tests build on each other.

const deb = uncompressedPackage();
const CLIENT = "h4";
const REPACK = new URL("repack.sh", import.meta.url).pathname;

/** Runs code from a memfd, from shared memory and from temporary files, which all show as deleted. */
const JIT = `#!/usr/bin/python3
import mmap, os, tempfile, time
files = [os.fdopen(os.memfd_create("/usr/lib/libjit.so"), "r+b")]
files += [tempfile.TemporaryFile(dir=path) for path in ("/tmp", "/dev/shm", ".")]
for file in files: file.truncate(4096)
maps = [mmap.mmap(file.fileno(), 4096, prot=mmap.PROT_READ | mmap.PROT_EXEC) for file in files]
time.sleep(1e6)`;

const manifest = (kernelArgs: string): string => `databases:
  orders: { engine: postgres, memory: 256M, disk: 1G }
  queue: { engine: tarantool, memory: 128M }
  cache: { memory: 64M, replicas: 1 }
images:
  jit: { file: jit.py }
  box: { kind: container, file: root.tar.gz, command: [sleep, "100000"] }
  small: { kind: vm, file: small.qcow2, kernel: kernel, initrd: initrd, kernel_args: "${kernelArgs}" }
instances:
  jit: { image: jit }
  box: { image: box, disks: [1G] }
  vm: { image: small, memory: 128M, disks: [1G] }`;

/** Prints the unit and command of each process that runs deleted system files. It shares no code with muster. */
const OLD_PROCESSES = `
  for maps in $(grep -lsE ' r-xp .* /usr/.* \\(deleted\\)$' /proc/[0-9]*/maps); do
    unit=$(grep -os 'muster[^/]*\\.service$' "\${maps%maps}cgroup") || continue
    echo "$unit $(tr '\\0\\n' '  ' <"\${maps%maps}cmdline")"
  done | sort -u`;

describe.skipIf(deb === "" || VM_SKIP_REASON !== null)("patching under load", { timeout: 1_800_000 }, () => {
  let hosts: SystemdHosts;
  let cluster: MaintenanceCluster;

  const muster = (script: string) => hosts.run("h1", `cd /srv; ${script}`);
  /** Returns a command's output, and its exit code in the last line. */
  const outcomeOf = (command: string) => muster(`${command} 2>&1 && echo exit 0 || echo exit $?`);
  const onAll = (script: string) => Promise.all(NAMES.map((host) => hosts.run(host, script)));
  const reinstall = (...packages: string[]) =>
    onAll(packages.map((name) => `bash /srv/repack.sh ${name}; dpkg -i /srv/updates/${name}.deb`).join("\n"));
  const bootIds = () => onAll("cat /proc/sys/kernel/random/boot_id");

  async function outdated(): Promise<readonly string[]> {
    const { issues } = JSON.parse(await muster("muster status --json")) as IssueList;
    return issues
      .filter(({ kind }) => kind.startsWith("outdated_"))
      .map(({ subject }) => subject)
      .toSorted();
  }
  const untilOutdated = (names: readonly string[]) =>
    expect.poll(outdated, { timeout: 120_000, interval: 1000 }).toEqual(names.toSorted());

  /** Runs `action` under load. Only a write that is under way when its primary hands over may fail. */
  async function withoutOutage(name: string, action: () => Promise<void>): Promise<void> {
    const result = await underLoad(hosts, { from: [CLIENT], databases: cluster.databases }, action);
    report(`${name}: ${summaryOf(result)}`);
    expectOneWriter(result);
    for (const { database, failures, lost } of result.writers) {
      for (const { from, error } of failures) report(`${new Date(from).toISOString()} ${database}: ${error}`);
      expect.soft(lost, database).toBe(0);
      expect.soft(failures.filter(({ count }) => count > 1)).toEqual([]);
    }
    const switchovers = result.writers.flatMap((one) => (one.database === "shop" ? one.failures : []));
    const unexplained = result.requests.flatMap(({ name: request, failures }) =>
      failures.filter((one) => request !== "GET :8080/" || !switchovers.some((at) => overlaps(one, at))),
    );
    expect.soft(unexplained).toEqual([]);
  }

  beforeAll(async () => {
    hosts = await SystemdHosts.boot(NAMES.length + 1);
    cluster = new MaintenanceCluster(hosts);
    await onAll(
      `mkdir -p /etc/muster; touch /etc/muster/allow-containers; chmod 666 /dev/net/tun
       ${ADD_LOOP_DEVICES}`,
    );
    await cluster.install(deb);
    await cluster.addClientHost(CLIENT, deb);
    await using directory = await mkdtempDisposable(join(tmpdir(), "muster-guest-"));
    const { kernel, initrd, kernel_args } = await makeGuest(directory.path);
    for (const file of [kernel, initrd, makeRootArchive(directory.path)]) await hosts.put("h1", file, "/srv");
    for (const host of NAMES) await hosts.put(host, REPACK, "/srv");
    await muster(
      `cat >jit.py <<'END'\n${JIT}\nEND\ncat >more.yaml <<'END'\n${manifest(kernel_args)}\nEND
       qemu-img create -qf qcow2 small.qcow2 1M; muster apply -f more.yaml`,
    );
  }, 1_800_000);
  afterAll(() => hosts?.[Symbol.asyncDispose]());
  beforeEach(async () => {
    onTestFailed(async () => report(await outcomeOf("muster status --all; muster jobs; muster events")));
    await cluster.untilRecovered();
  }, 600_000);

  test("nothing is outdated before an update, although workloads map deleted files", async () => {
    const deleted = await onAll("grep -hs 'xs.*(deleted)' /proc/[0-9]*/maps || true");
    expect(deleted.join("")).toContain("/memfd:/usr/lib/libjit.so");
    expect(await muster(mentioned("muster restart-outdated"))).toBe(
      "Nothing runs a replaced program or library.\n",
    );
  });

  test("status names what runs a replaced program, and an upgrade of a database restarts it", async () => {
    await reinstall("redis-tools", "haproxy", "postgresql-$(ls /usr/lib/postgresql)");
    await untilOutdated(["cache", "ledger", "orders", "shop", ...NAMES]);
    await expect
      .poll(() => muster("muster status --all"), { timeout: 60_000, interval: 1000 })
      .toMatch(/Database orders on h1, h2, h3 still runs .*postgres/);
    expect(await muster("muster databases upgrade cache --dry-run")).toContain("accepts no writes");
    expect(await muster("muster databases upgrade shop")).toContain("and the installed redis-check-rdb");
    await untilOutdated(["cache", "ledger", "orders", ...NAMES]);
  });

  test("after an update of libc, one command restarts all that needs no downtime", async () => {
    const [dryRun, restart] = commandsOf(printed("PATCHING", "muster restart-outdated --dry-run"), 2);
    await reinstall("libc6");
    const all = ["cache", "jit", "ledger", "orders", "queue", "shop", "slow", "vm", "web", ...NAMES];
    await untilOutdated(all);
    expect(await muster(dryRun)).toMatch(/Instance vm .*: migrate it live/);
    expect(await outdated()).toEqual(all.toSorted());

    await withoutOutage("restart-outdated", async () => {
      const output = await outcomeOf(restart);
      report(output);
      expect(output).toMatch(/^Skipped without --allow-downtime:\n {2}Database cache .*\n {2}Instance jit /);
      expect(output).toMatch(/still outdated: cache, jit; repeat with --allow-downtime[^.]*\nexit 1\n$/);
    });
    await untilOutdated(["cache", "jit"]);

    const allowed = await muster(printed("PATCHING", "muster restart-outdated --allow-downtime"));
    expect(allowed).toContain("Everything runs the installed files.");
    await untilOutdated([]);
    const box = /[\da-f-]{36}/.exec(await muster("muster instances show box"))?.[0];
    // Former proxies keep their connections, and muster's shell scripts read no outside input.
    const excused = new RegExp(`${box}|muster-(?:proxy|firewall|fence-instances)\\.|/fence\\.sh`);
    const left = async () =>
      (await onAll(OLD_PROCESSES))
        .join("")
        .split("\n")
        .filter((unit) => unit !== "" && !excused.test(unit));
    await expect.poll(left, { timeout: 60_000, interval: 2000 }).toEqual([]);
  });

  test("a host with the only copy of a workload cannot reboot, and one that is away is awaited", async () => {
    const outcomes = await Promise.all(
      NAMES.map((host) => outcomeOf(`${mentioned("muster can-reboot")} ${host}`)),
    );
    report(outcomes.join(""));
    expect(outcomes.join("")).toMatch(
      /Database cache has no replica on another host: run `muster databases scale cache 3`/,
    );
    expect(outcomes.join("")).toMatch(/Instance jit runs only on (h\d): run `muster drain \1`.*\nexit 1/);
    await muster(`${mentioned("muster databases scale")} cache 3`);
    await muster("muster instances delete box --force & muster instances delete vm --force; wait $!");

    await hosts.run("h3", "systemctl stop muster");
    const allowing = mentioned("muster can-reboot --allow-downtime");
    expect(await outcomeOf(`${allowing} --timeout 15s`)).toMatch(
      /gave up waiting for h1: host h3 is down.*\nexit 3/,
    );
    const waiting = outcomeOf(allowing);
    await hosts.run("h3", "systemctl start muster");
    expect(await waiting).toMatch(/h1 can go down .*\nexit 0/);
  });

  /** Expects that `action` installs an update on all three hosts and reboots each, without an outage. */
  async function patchesAll(name: string, action: () => Promise<string>): Promise<void> {
    const before = await bootIds();
    await onAll(`bash /srv/repack.sh libssl3 +${name}`);
    await withoutOutage(name, async () => {
      report(await action());
      await cluster.untilRecovered();
    });
    expect((await bootIds()).filter((id) => before.includes(id))).toEqual([]);
    for (const version of await onAll("dpkg-query --show libssl3")) expect(version).toContain(`+${name}`);
    await untilOutdated([]);
  }

  test("the guide's loop patches and reboots all hosts", async () => {
    await muster("muster instances delete jit");
    const loop = printed("PATCHING", "for host in", { "one two three": NAMES.join(" ") });
    await patchesAll("loop", () => runOnControlMachine(hosts, loop));
  });

  test("the Ansible role drains, patches and reboots all hosts in one run", async () => {
    await muster("echo 'instances: { jit: { image: jit } }' >jit.yaml; muster apply -f jit.yaml");
    const command = printed("PATCHING", "ansible-playbook");
    await patchesAll("ansible", () =>
      runAnsible(hosts, command, { names: NAMES, vars: { muster_drain: true } }),
    );
  });
});
