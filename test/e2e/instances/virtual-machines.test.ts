import { execFile, execFileSync, spawn } from "node:child_process";
import { hash } from "node:crypto";
import { once } from "node:events";
import { mkdir, mkdtemp, readdir, readFile, rm } from "node:fs/promises";
import { connect } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";

import { afterAll, beforeAll, beforeEach, describe, expect, onTestFinished, test, vi } from "vitest";

import {
  ADMIN,
  AUTH,
  formCluster,
  MUSTER,
  TestFleet,
  type AgentProcess,
} from "#test/support/fleet/agent-processes.ts";
import { makeGuest, VM_SKIP_REASON } from "#test/support/instances/vm-guest.ts";
import { ClusterGuest } from "#test/support/fleet/vm-fixture.ts";
import { GanetiWebManager } from "#test/support/clients/ganeti-web-manager.ts";

// Tests real VMs in a cluster of three agents. Migration under network faults is covered by
// test/faults/netns/virtual-machines.test.ts.

const SLOW = { timeout: 120_000, interval: 200 };

let fleet: TestFleet;
const agents: AgentProcess[] = [];
let directory: string;

const others = (...but: readonly AgentProcess[]) =>
  agents.filter((one) => !but.includes(one)) as [AgentProcess, AgentProcess];
const flags = (agent: AgentProcess) => ["--url", `unix:${agent.socketPath}`];

/** Starts `muster instances console` and collects its output. */
function openConsole(agent: AgentProcess, ...args: string[]) {
  const child = spawn(process.execPath, [MUSTER, "instances", "console", ...args, ...flags(agent)]);
  let output = "";
  for (const stream of [child.stdout, child.stderr])
    stream.on("data", (bytes: Buffer) => (output += String(bytes)));
  const untilOutput = (text: RegExp) =>
    vi.waitFor(() => text.exec(output) ?? Promise.reject(new Error(output)), SLOW);
  return {
    input: child.stdin,
    says: untilOutput,
    code: once(child, "exit").then(([code]) => code as number),
  };
}

/** Kills the agent on the VM's host, and expects the VM to restart elsewhere with its data and never run twice. */
async function expectRestartAfterHostLoss(guest: ClusterGuest, host: AgentProcess): Promise<void> {
  const written = await (await guest.shell()).run("md5sum </copy");
  // After its agent is killed, the VM keeps running until it is fenced.
  await host.stop("SIGKILL");
  onTestFinished(() => host.start());
  let qemuCountMax = 0;
  await guest.asked.until("it runs elsewhere", async () => {
    qemuCountMax = Math.max(qemuCountMax, (await guest.qemuPids()).length);
    const { pnode, status } = await guest.info();
    return status === "running" && pnode !== host.name;
  });
  expect(qemuCountMax).toBe(1);
  expect(await (await guest.shell()).run("head -c 1048576 /dev/vda | md5sum")).toBe(written);
}

describe.skipIf(VM_SKIP_REASON !== null)(VM_SKIP_REASON ?? "virtual machines", () => {
  beforeAll(async () => {
    directory = await mkdtemp(join(tmpdir(), "muster-guests-"));
    await mkdir(join(directory, "shared"));
    fleet = await TestFleet.create();
    const settings = {
      MUSTER_IMAGES: JSON.stringify([{ name: "small", ...(await makeGuest(directory)) }]),
      MUSTER_SHARED_PATH: join(directory, "shared"),
    };
    for (let n = 1; n <= 3; n += 1) agents.push(await fleet.add(settings));
    await Promise.all(agents.map((agent) => agent.start()));
    await formCluster(agents);
  });

  afterAll(async () => {
    await fleet[Symbol.asyncDispose]();
    await rm(directory, { recursive: true });
  });

  describe("a VM with local disks", () => {
    const guest = new ClusterGuest("own", agents);
    /** Returns the VM's host and a migration target, and directs API requests to the third host. */
    const pickHosts = async () => {
      const from = await guest.host();
      const [to, third] = others(from);
      guest.asked = third;
      return { from, to };
    };
    const expectStaysOn = async (from: AgentProcess, id: number, status = "error") => {
      expect(await guest.ended(id)).toMatchObject({ status });
      await guest.untilRunningOnlyOn(from);
    };

    beforeAll(async () => {
      [guest.asked] = others();
      await guest.enableDiskTemplates(["file"]);
      await guest.create({ hypervisor: "kvm", disk_template: "file" });
    });
    // `beginMigration` leaves the bandwidth throttled.
    beforeEach(() => guest.runJob("modify", { hvparams: { migration_bandwidth: 0 } }));
    afterAll(() => guest.delete());

    test("has serial and VNC consoles that only administrators can open, through any agent", async () => {
      await pickHosts();
      const serial = openConsole(guest.asked, "own");
      serial.input.write("echo $((6 * 7))\n");
      await serial.says(/^42\r$/m);
      const second = openConsole(guest.asked, "own");
      await serial.says(/another client opened the console/);
      second.input.write("\u001D");
      expect([await serial.code, await second.code]).toEqual([1, 0]);

      const screen = openConsole(guest.asked, "own", "--vnc", "0");
      const viewer = connect(Number((await screen.says(/127\.0\.0\.1:(\d+)/))[1]), "127.0.0.1");
      const [greeting] = (await once(viewer, "data")) as [Buffer];
      viewer.write(greeting);
      expect([String(greeting), (await once(viewer, "data"))[0]]).toEqual(["RFB 003.008\n", Buffer.of(1, 1)]);
      viewer.end();
      expect(await screen.code).toBe(0);

      await guest.asked.post("/v1/users", {
        email: "guest@example.com",
        name: "guest",
        password: "Secret-123",
        role: "cluster_viewer",
      });
      const open = (auth?: string) =>
        guest.asked.call("/muster/v1/instances/own/console", {
          method: "POST",
          body: {},
          ...(auth && { auth }),
        });
      expect([(await open()).status, (await open("guest@example.com:Secret-123")).status]).toEqual([
        401, 403,
      ]);
    });

    test("live-migrates under writes with a hot-plugged disk, leaving no files behind", async () => {
      const { from, to } = await pickHosts();
      await guest.runJob("modify", { disks: [["add", { size: 16 }]] });
      await guest.whileWriting(async () => {
        const args = [MUSTER, "instances", "migrate", "own", "--to", to.name, ...flags(guest.asked)];
        expect((await promisify(execFile)(process.execPath, args)).stdout).toBe(
          `instance own is now on ${to.name}\n`,
        );
      });
      await guest.untilRunningOnlyOn(to);
      const command = await readFile(`/proc/${(await guest.qemuPids(to))[0]}/cmdline`, "utf8");
      expect(command, "only emulated memory is padded").toContain(
        command.includes("tcg,") ? "131080K" : "128M",
      );
      const { uuid } = await guest.info();
      await vi.waitFor(async () => {
        const left = (await readdir(from.dir, { recursive: true })).filter((path) => path.includes(uuid));
        expect(left.filter((path) => !path.startsWith("kept-output/"))).toEqual([]);
      }, SLOW);
      // Retry the listing, which fails if the agent removes a directory meanwhile.
      const files = await vi.waitFor(() => readdir(to.dir, { recursive: true }), SLOW);
      expect(files.join(), "the migration key is removed").not.toContain("keys.psk");
    });

    test("stays on its host when the migration is canceled or the target QEMU is killed", async () => {
      const { from, to } = await pickHosts();
      await guest.whileWriting(async () => {
        const canceled = await guest.beginMigration(to, "migrating memory");
        await guest.asked.call(`/muster/v1/jobs/${canceled}`, { method: "DELETE", auth: AUTH });
        await expectStaysOn(from, canceled, "canceled");
        const killed = await guest.beginMigration(to, "migrating memory");
        for (const pid of await guest.qemuPids(to)) process.kill(pid, "SIGKILL");
        await expectStaysOn(from, killed);
      });
    });

    test("stays on its host when the source agent is killed during migration", async () => {
      const { from, to } = await pickHosts();
      await guest.whileWriting(async () => {
        const id = await guest.beginMigration(to, "migrating memory");
        await from.stop("SIGKILL");
        await from.start();
        await expectStaysOn(from, id);
      });
      await guest.untilHostsReady();
    });

    test("restarts on its host when the source QEMU is killed during migration", async () => {
      const { from, to } = await pickHosts();
      await (await guest.shell()).run("touch /count");
      const id = await guest.beginMigration(to, "migrating memory");
      for (const pid of await guest.qemuPids(from)) process.kill(pid, "SIGKILL");
      await expectStaysOn(from, id);
      expect(await (await guest.shell()).run("ls /count")).toContain("No such file");
    });

    test("keeps its disk contents through a failover", async () => {
      const { to } = await pickHosts();
      const begin = async () => (await guest.shell()).run("head -c 1048576 /dev/vda | md5sum");
      await (await guest.shell()).run("dd if=/dev/urandom of=/dev/vda bs=4096 count=16 conv=fsync");
      const written = await begin();
      await guest.runJob("failover", { target_node: to.name });
      await guest.untilRunningOnlyOn(to);
      expect(await begin()).toBe(written);
    });

    test("can be inspected, migrated and evacuated with Ganeti's client", async () => {
      const { from, to } = await pickHosts();
      const script = new URL("../../support/clients/ganeti-machines.py", import.meta.url).pathname;
      const env = { PASSWORD: ADMIN.password };
      await guest.whileWriting(async () => {
        const args = [script, new URL(guest.asked.url).host, ADMIN.username, "own", to.name];
        const { stdout } = await promisify(execFile)("/usr/bin/python3", args, { env });
        expect(JSON.parse(stdout)).toEqual({
          hypervisors: ["kvm"],
          usual: [100, false, "paravirtual"],
          own: { migration_bandwidth: 0, migration_downtime: 250 },
          refused: expect.stringContaining("set such paths in the host's `images` setting"),
          console: ["ssh", "muster", "instances", "console"],
          nodes: [from.name, to.name, expect.not.stringMatching(to.name)],
        });
      });
    });

    test("supports Ganeti Web Manager's create, console, migrate and evacuate calls", async () => {
      const { from } = await pickHosts();
      const manager = new GanetiWebManager(guest);
      const created = new ClusterGuest("wizard.example.com", agents);
      // Web Manager's wizard adds a bridged NIC. The test hosts have no bridge, so the VM stays stopped.
      await manager.create(created.name, { os: "small", pnode: from.name });
      expect(await manager.instance(created.name)).toEqual({ pnode: from.name, status: "ADMIN_down" });
      expect(await manager.console("own")).toEqual([
        "muster",
        "instances",
        "console",
        (await guest.info()).uuid,
      ]);
      await guest.whileWriting(async () => {
        await manager.evacuate(from.name);
        for (const one of [guest, created]) expect(await one.host()).not.toBe(from);
        await created.delete();
        const second = await guest.host();
        await manager.migrate("own");
        const third = await guest.host();
        expect(third).not.toBe(second);
        await manager.migrateNode(third.name);
        expect(await guest.host()).not.toBe(third);
      });
    });
  });

  test("an import inherits the exported parameters unless overridden, and user data stays hidden", async () => {
    const [first, copy] = [new ClusterGuest("first", agents), new ClusterGuest("copy", agents)];
    const make = async (guest: ClusterGuest, spec: object) => {
      const body = {
        __version__: 1,
        name: guest.name,
        nics: [],
        start: false,
        ignore_ipolicy: true,
        ...spec,
      };
      const { json: id } = await guest.asked.post("/2/instances", body);
      const { status, text } = await guest.ended(id as number);
      expect(status, text).toBe("success");
    };
    await first.enableDiskTemplates(["file"]);
    const publicParams = { ssh_key: "ssh-ed25519 ".padEnd(16_384, "A") };
    const osparams = { ...publicParams, user_data: "#cloud-config\npassword: hunter2\n" };
    const hvparams = { kernel_args: "quiet", migration_downtime: 250 };
    await make(first, { mode: "create", os: "small", disks: [{ size: 16 }], osparams, hvparams });
    await first.runJob("export", { mode: "local", destination: copy.asked.name });
    const spec = { mode: "import", src_path: "first", disks: [], hvparams: { migration_downtime: 50 } };
    await make(copy, spec);
    for (const path of ["instances?bulk=1", "jobs?bulk=1", "query/instance?fields=osparams"]) {
      const { status, text } = await copy.asked.get(`/2/${path}`);
      expect([status, text.includes("hunter2")], path).toEqual([200, false]);
    }
    expect(await copy.info()).toMatchObject({
      custom_osparams: publicParams,
      custom_hvparams: { kernel_args: "quiet", migration_downtime: 50 },
    });
    await first.delete();
    await copy.delete();
  });

  test("qcow2 disks can be added and grown, and survive migration, failover and export", async () => {
    const [guest, copy] = [new ClusterGuest("thin", agents), new ClusterGuest("thin-copy", agents)];
    const [from, to] = others();
    const filesOf = async (one: ClusterGuest): Promise<readonly string[]> => {
      const [{ uuid }, { dir }] = [await one.info(), await one.host()];
      const all = await readdir(dir, { recursive: true });
      return all.filter((path) => path.includes(`${uuid}/disk-`)).map((path) => join(dir, path));
    };
    await guest.enableDiskTemplates(["file"]);
    await guest.create({ disk_template: "file", file_driver: "qcow2", pnode: from.name });
    await guest.runJob("modify", { disks: [["add", { size: 16 }]] });
    await guest.runJob("disk/0/grow", { amount: 32 }, "POST");
    await guest.whileWriting(() => guest.runJob("migrate", { target_node: to.name, mode: "non-live" }));
    const output = await (await guest.shell()).run("blockdev --getsize64 /dev/vda; md5sum </copy");
    await guest.runJob("shutdown", { timeout: 0 });
    await guest.runJob("failover", { target_node: from.name });
    await guest.runJob("export", { mode: "local", destination: copy.asked.name });
    const spec = {
      __version__: 1,
      mode: "import",
      name: copy.name,
      src_path: guest.name,
      disks: [],
      nics: [],
    };
    const { json: id } = await copy.asked.post("/2/instances", {
      ...spec,
      start: false,
      ignore_ipolicy: true,
    });
    expect(await copy.ended(id as number)).toMatchObject({ status: "success" });
    await copy.runJob("modify", { beparams: { vcpus: 2 } });
    const diskSummaries: string[] = [];
    for (const file of await filesOf(copy)) {
      execFileSync("qemu-img", ["convert", "-f", "qcow2", "-O", "raw", file, join(directory, "raw")]);
      const bytes = await readFile(join(directory, "raw"));
      diskSummaries.push(`${bytes.length}\n${hash("md5", bytes.subarray(0, 2 ** 20))}  -`);
    }
    expect(diskSummaries).toHaveLength(2);
    expect(diskSummaries).toContain(output);
    await guest.delete();
    await copy.delete();
  });

  test("a VM on shared storage migrates under writes", async () => {
    const guest = new ClusterGuest("shared", agents);
    const [asked, to] = others();
    const [from] = others(asked, to);
    await guest.enableDiskTemplates(["sharedfile"]);
    await guest.create({ disk_template: "sharedfile", pnode: from.name });
    await guest.whileWriting(() => guest.runJob("migrate", { target_node: to.name }));
    await guest.untilRunningOnlyOn(to);
    await expectRestartAfterHostLoss(guest, to);
    await guest.delete();
  });
});
