import { execFile, execFileSync, spawn } from "node:child_process";
import { hash } from "node:crypto";
import { once } from "node:events";
import { mkdir, mkdtemp, readdir, readFile, rm } from "node:fs/promises";
import { connect } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";

import { afterAll, beforeAll, describe, expect, test, vi } from "vitest";

import { ADMIN, AUTH, formCluster, MUSTER, TestFleet, type AgentProcess } from "#test/support/agents.ts";
import { makeGuest, WITHOUT_GUESTS } from "#test/support/guest.ts";
import { ClusterGuest } from "#test/support/machine-cluster.ts";
import { WebManager } from "#test/support/web-manager.ts";

// Tests real VMs in a cluster of three agents. Migration under network faults is covered by
// test/netns/machines.test.ts.

const SLOW = { timeout: 120_000, interval: 200 };

let fleet: TestFleet;
const agents: AgentProcess[] = [];
let folder: string;

const others = (...but: readonly AgentProcess[]) =>
  agents.filter((one) => !but.includes(one)) as [AgentProcess, AgentProcess];
const flags = (agent: AgentProcess) => ["--url", `unix:${agent.socketPath}`];

/** Starts `muster instances console` and collects its output. */
function atConsole(agent: AgentProcess, ...args: string[]) {
  const child = spawn(process.execPath, [MUSTER, "instances", "console", ...args, ...flags(agent)]);
  let said = "";
  for (const stream of [child.stdout, child.stderr])
    stream.on("data", (bytes: Buffer) => (said += String(bytes)));
  const says = (text: RegExp) => vi.waitFor(() => text.exec(said) ?? Promise.reject(new Error(said)), SLOW);
  return { input: child.stdin, says, code: once(child, "exit").then(([code]) => code as number) };
}

describe.skipIf(WITHOUT_GUESTS !== null)(WITHOUT_GUESTS ?? "virtual machines", () => {
  beforeAll(async () => {
    folder = await mkdtemp(join(tmpdir(), "muster-guests-"));
    await mkdir(join(folder, "shared"));
    fleet = await TestFleet.create();
    const settings = {
      MUSTER_SYSTEMS: JSON.stringify([{ name: "small", ...(await makeGuest(folder)) }]),
      MUSTER_SHARED_PATH: join(folder, "shared"),
    };
    for (let n = 1; n <= 3; n += 1) agents.push(await fleet.add(settings));
    await Promise.all(agents.map((agent) => agent.start()));
    await formCluster(agents);
  });

  afterAll(async () => {
    await fleet[Symbol.asyncDispose]();
    await rm(folder, { recursive: true });
  });

  describe("a VM with local disks", () => {
    const guest = new ClusterGuest("own", agents);
    /** Returns the VM's host and a migration target, and directs API requests to the third host. */
    const cast = async () => {
      const from = await guest.host();
      const [to, third] = others(from);
      guest.asked = third;
      return { from, to };
    };
    const staysOn = async (from: AgentProcess, id: number, status = "error") => {
      expect(await guest.ended(id)).toMatchObject({ status });
      await guest.untilAlone(from);
    };

    beforeAll(async () => {
      [guest.asked] = others();
      await guest.allow(["file"]);
      await guest.create({ hypervisor: "kvm", disk_template: "file" });
    });
    afterAll(() => guest.delete());

    test("has serial and VNC consoles that only administrators can open, through any agent", async () => {
      await cast();
      const serial = atConsole(guest.asked, "own");
      serial.input.write("echo $((6 * 7))\n");
      await serial.says(/^42\r$/m);
      const second = atConsole(guest.asked, "own");
      await serial.says(/somebody else has opened it/);
      second.input.write("\u001D");
      expect([await serial.code, await second.code]).toEqual([1, 0]);

      const screen = atConsole(guest.asked, "own", "--vnc", "0");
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
      const { from, to } = await cast();
      await guest.does("modify", { disks: [["add", { size: 16 }]] });
      await guest.throughout(async () => {
        const args = [MUSTER, "instances", "migrate", "own", "--to", to.name, ...flags(guest.asked)];
        expect((await promisify(execFile)(process.execPath, args)).stdout).toBe(
          `the instance own is on ${to.name}\n`,
        );
      });
      await guest.untilAlone(to);
      const { uuid } = await guest.now();
      await vi.waitFor(
        async () => expect((await readdir(from.dir, { recursive: true })).join()).not.toContain(uuid),
        SLOW,
      );
      expect((await readdir(to.dir, { recursive: true })).join(), "nor its key").not.toContain("keys.psk");
    });

    test("stays on its host when the migration is canceled or the target QEMU is killed", async () => {
      const { from, to } = await cast();
      await guest.throughout(async () => {
        const canceled = await guest.beginMigration(to, "its memory");
        await guest.asked.call(`/muster/v1/jobs/${canceled}`, { method: "DELETE", auth: AUTH });
        await staysOn(from, canceled, "canceled");
        const killed = await guest.beginMigration(to, "its memory");
        for (const pid of await guest.qemus(to)) process.kill(pid, "SIGKILL");
        await staysOn(from, killed);
      });
    });

    test("stays on its host when the source agent is killed during migration", async () => {
      const { from, to } = await cast();
      await guest.throughout(async () => {
        const id = await guest.beginMigration(to, "its memory");
        await from.stop("SIGKILL");
        await from.start();
        await staysOn(from, id);
      });
    });

    test("restarts on its host when the source QEMU is killed during migration", async () => {
      const { from, to } = await cast();
      const id = await guest.beginMigration(to, "its memory");
      for (const pid of await guest.qemus(from)) process.kill(pid, "SIGKILL");
      await staysOn(from, id);
      expect(await (await guest.shell()).run("ls /count")).toContain("No such file");
    });

    test("keeps its disk contents through a failover", async () => {
      const { to } = await cast();
      const begin = async () => (await guest.shell()).run("head -c 1048576 /dev/vda | md5sum");
      const written = await begin();
      await guest.does("failover", { target_node: to.name });
      await guest.untilAlone(to);
      expect(await begin()).toBe(written);
    });

    test("can be inspected, migrated and evacuated with Ganeti's client", async () => {
      const { from, to } = await cast();
      const script = new URL("../support/ganeti-machines.py", import.meta.url).pathname;
      const env = { PASSWORD: ADMIN.password };
      await guest.throughout(async () => {
        const args = [script, new URL(guest.asked.url).host, ADMIN.username, "own", to.name];
        const { stdout } = await promisify(execFile)("/usr/bin/python3", args, { env });
        expect(JSON.parse(stdout)).toEqual({
          hypervisors: ["kvm"],
          usual: [100, false, "paravirtual"],
          own: { migration_bandwidth: 0, migration_downtime: 250 },
          refused: expect.stringContaining("files of a host are named in its `systems`"),
          console: ["ssh", "muster", "instances", "console"],
          nodes: [from.name, to.name, expect.not.stringMatching(to.name)],
        });
      });
    });

    test("supports Ganeti Web Manager's create, console, migrate and evacuate calls", async () => {
      const { from } = await cast();
      const manager = new WebManager(guest);
      const made = new ClusterGuest("wizard.example.com", agents);
      // Web Manager's wizard adds a bridged NIC. The test hosts have no bridge, so the VM stays stopped.
      await manager.create(made.name, { os: "small", pnode: from.name });
      expect(await manager.instance(made.name)).toEqual({ pnode: from.name, status: "ADMIN_down" });
      expect(await manager.console("own")).toEqual([
        "muster",
        "instances",
        "console",
        (await guest.now()).uuid,
      ]);
      await guest.throughout(async () => {
        await manager.evacuate(from.name);
        for (const one of [guest, made]) expect(await one.host()).not.toBe(from);
        await made.delete();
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
    const make = async (guest: ClusterGuest, wish: object) => {
      const body = {
        __version__: 1,
        name: guest.name,
        nics: [],
        start: false,
        ignore_ipolicy: true,
        ...wish,
      };
      const { json: id } = await guest.asked.post("/2/instances", body);
      const { status, text } = await guest.ended(id as number);
      expect(status, text).toBe("success");
    };
    await first.allow(["file"]);
    const shown = { ssh_key: "ssh-ed25519 ".padEnd(16_384, "A") };
    const osparams = { ...shown, user_data: "#cloud-config\npassword: hunter2\n" };
    const hvparams = { kernel_args: "quiet", migration_downtime: 250 };
    await make(first, { mode: "create", os: "small", disks: [{ size: 16 }], osparams, hvparams });
    await first.does("export", { mode: "local", destination: copy.asked.name });
    const wish = { mode: "import", src_path: "first", disks: [], hvparams: { migration_downtime: 50 } };
    await make(copy, wish);
    for (const path of ["instances?bulk=1", "jobs?bulk=1", "query/instance?fields=osparams"]) {
      const { status, text } = await copy.asked.get(`/2/${path}`);
      expect([status, text.includes("hunter2")], path).toEqual([200, false]);
    }
    expect(await copy.now()).toMatchObject({
      custom_osparams: shown,
      custom_hvparams: { kernel_args: "quiet", migration_downtime: 50 },
    });
    await first.delete();
    await copy.delete();
  });

  test("qcow2 disks can be added and grown, and survive migration, failover and export", async () => {
    const [guest, copy] = [new ClusterGuest("thin", agents), new ClusterGuest("thin-copy", agents)];
    const [from, to] = others();
    const filesOf = async (one: ClusterGuest): Promise<readonly string[]> => {
      const [{ uuid }, { dir }] = [await one.now(), await one.host()];
      const all = await readdir(dir, { recursive: true });
      return all.filter((path) => path.includes(`${uuid}/disk-`)).map((path) => join(dir, path));
    };
    await guest.allow(["file"]);
    await guest.create({ disk_template: "file", file_driver: "qcow2", pnode: from.name });
    await guest.does("modify", { disks: [["add", { size: 16 }]] });
    await guest.does("disk/0/grow", { amount: 32 }, "POST");
    await guest.throughout(() => guest.does("migrate", { target_node: to.name, mode: "non-live" }));
    const said = await (await guest.shell()).run("blockdev --getsize64 /dev/vda; md5sum </copy");
    await guest.does("shutdown", { timeout: 0 });
    await guest.does("failover", { target_node: from.name });
    await guest.does("export", { mode: "local", destination: copy.asked.name });
    const wish = {
      __version__: 1,
      mode: "import",
      name: copy.name,
      src_path: guest.name,
      disks: [],
      nics: [],
    };
    const { json: id } = await copy.asked.post("/2/instances", {
      ...wish,
      start: false,
      ignore_ipolicy: true,
    });
    expect(await copy.ended(id as number)).toMatchObject({ status: "success" });
    await copy.does("modify", { beparams: { vcpus: 2 } });
    const kept: string[] = [];
    for (const file of await filesOf(copy)) {
      execFileSync("qemu-img", ["convert", "-f", "qcow2", "-O", "raw", file, join(folder, "raw")]);
      const bytes = await readFile(join(folder, "raw"));
      kept.push(`${bytes.length}\n${hash("md5", bytes.subarray(0, 2 ** 20))}  -`);
    }
    expect(kept).toHaveLength(2);
    expect(kept).toContain(said);
    await guest.delete();
    await copy.delete();
  });

  test("a VM on shared storage migrates under writes, and restarts elsewhere when its host is lost", async () => {
    const guest = new ClusterGuest("shared", agents);
    const [asked, to] = others();
    const [from] = others(asked, to);
    await guest.allow(["sharedfile"]);
    await guest.create({ disk_template: "sharedfile", pnode: from.name });
    await guest.throughout(() => guest.does("migrate", { target_node: to.name }));
    await guest.untilAlone(to);
    const written = await (await guest.shell()).run("md5sum </copy");
    // After its agent is killed, the VM keeps running until it is fenced.
    await to.stop("SIGKILL");
    let most = 0;
    await asked.until("it runs elsewhere", async () => {
      most = Math.max(most, (await guest.qemus()).length);
      const { pnode, status } = await guest.now();
      return status === "running" && pnode !== to.name;
    });
    expect(most).toBe(1);
    expect(await (await guest.shell()).run("head -c 1048576 /dev/vda | md5sum")).toBe(written);
    await guest.delete();
  });
});
