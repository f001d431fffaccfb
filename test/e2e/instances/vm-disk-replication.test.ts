import { execFile } from "node:child_process";
import { createHash } from "node:crypto";
import { mkdtemp, readdir, readFile, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";
import { promisify } from "node:util";

import { afterAll, beforeAll, describe, expect, test, vi } from "vitest";

import { formCluster, MUSTER, TestFleet, type AgentProcess } from "#test/support/fleet/agent-processes.ts";
import { makeGuest, VM_SKIP_REASON } from "#test/support/instances/vm-guest.ts";
import { ClusterGuest } from "#test/support/fleet/vm-fixture.ts";
import { mentioned } from "#test/support/manual/doc-commands.ts";
import { runShellOn } from "#test/support/host-shell.ts";

// Tests a real VM with the `drbd` disk template in a cluster of three agents.

/** Guest script that writes increasing numbers to its disk and prints each acknowledged one. */
const COUNTER_SCRIPT =
  'n=0; while n=$((n+1)); echo $n | dd of=/dev/vda seek=4096 conv=sync,notrunc,fsync 2>/dev/null; do echo "answered $n."; done';

let fleet: TestFleet;
let directory: string;
const agents: AgentProcess[] = [];
const guest = new ClusterGuest("twice", agents);

/** Returns the VM's primary host, its secondary host, and the third host, which then gets API requests. */
async function hostsByRole() {
  const { pnode, snodes } = await guest.info();
  const named = (name?: string) => agents.find((one) => one.name === name) as AgentProcess;
  const [primary, secondary] = [named(pnode), named(snodes[0])];
  guest.asked = agents.find((one) => one !== primary && one !== secondary) as AgentProcess;
  return { primary, secondary, third: guest.asked };
}

/** Runs `muster instances` and returns its output. */
async function instances(...args: readonly string[]): Promise<string> {
  const all = [MUSTER, "instances", ...args, "--url", `unix:${guest.asked.socketPath}`];
  return (await promisify(execFile)(process.execPath, all)).stdout;
}

const untilReplica = (state: string) =>
  guest.asked.until(`its replica is ${state}`, async () => (await guest.info()).replica === state);

/** Lists the agent's files, retrying because a directory may be deleted during the scan. */
async function filesOn({ dir }: AgentProcess): Promise<string[]> {
  return (await vi.waitFor(() => readdir(dir, { recursive: true }))).map((name) => join(dir, name));
}

const isDisk = (path: string) =>
  basename(path).startsWith("disk-") && !/\/(?:exports|muster-retired)\//.test(path);

/** Returns the checksum of each VM disk on the host. */
async function disksOn(host: AgentProcess): Promise<string[]> {
  const paths = (await filesOn(host)).filter(isDisk).toSorted();
  const checksumOf = async (path: string) =>
    createHash("md5")
      .update(await readFile(path))
      .digest("hex");
  return Promise.all(paths.map(checksumOf));
}

/** Asserts that the primary and secondary hosts have identical disks. The VM must not be writing. */
async function expectIdenticalDisks(): Promise<void> {
  await untilReplica("up to date");
  const { primary, secondary } = await hostsByRole();
  const disks = await disksOn(primary);
  expect(disks).not.toEqual([]);
  expect(await disksOn(secondary)).toEqual(disks);
}

/** Runs `work`, waits for the disk replica to resync, and returns the MiB that `host` compared and sent. */
async function measureResync(work: () => Promise<void>, host: AgentProcess) {
  const lines = () => host.output.split("\n").filter((line) => line.includes("disk replica caught up"));
  const before = lines().length;
  await work();
  await host.until("it tells of that", async () => lines().length > before);
  const loggedMib = (name: string) =>
    Number(new RegExp(`${name}_mib"?[=:]([\\d.]+)`).exec(lines().at(-1) ?? "")?.[1]);
  return { compared: loggedMib("compared"), sent: loggedMib("sent") };
}

/** The VM mirrors writes to the requested primary and secondary hosts. */
async function checkMirroring(): Promise<void> {
  const { primary, secondary, third } = await hostsByRole();
  expect([primary, secondary].map((one) => agents.indexOf(one))).toEqual([1, 2]);
  expect((await third.get(`/2/nodes/${secondary.name}`)).json).toMatchObject({ sinst_list: ["twice"] });
  await expectIdenticalDisks();
}

/** The VM keeps running when its replica crashes or hangs, then resyncs incrementally. */
async function crashAndHangReplica(): Promise<void> {
  const { primary, secondary } = await hostsByRole();
  const signals: readonly NodeJS.Signals[] = ["SIGKILL", "SIGSTOP"];
  for (const signal of signals) {
    const { compared } = await measureResync(
      () =>
        guest.whileWriting(async () => {
          const [server = NaN] = await guest.replicaServers(secondary);
          process.kill(server, signal);
          await guest.asked.until("another one takes its writes", async () =>
            (await guest.replicaServers(secondary)).some((pid) => pid !== server),
          );
          await untilReplica("up to date");
        }),
      primary,
    );
    expect(compared, "of 17 MiB").toBeLessThan(8);
    await expectIdenticalDisks();
  }
}

/** The VM keeps its replica through restarts of both agents and online disk changes. */
async function restartAgentsAndChangeDisks(): Promise<void> {
  const { primary, secondary } = await hostsByRole();
  const servers = await guest.replicaServers(secondary);
  await guest.whileWriting(async () => {
    for (const agent of [primary, secondary]) {
      await agent.stop("SIGKILL");
      await agent.start();
      await guest.untilHostsReady();
    }
    await guest.runJob("replace-disks", { mode: "replace_auto" }, "POST");
    expect(await guest.replicaServers(secondary)).toEqual(servers);
    await guest.runJob("modify", { disks: [["add", { size: 16 }]] });
    await guest.runJob("disk/0/grow", { amount: 8 }, "POST");
  });
  await expectIdenticalDisks();
}

/** The VM migrates only to its replica's host, and has either copy replaced under writes. */
async function migrateAndReplaceDisks(): Promise<void> {
  const { primary, secondary, third } = await hostsByRole();
  expect((await guest.ended(await guest.submitJob("migrate", { target_node: third.name }))).text).toContain(
    `${third.name} has no replica of its disks`,
  );
  await guest.whileWriting(async () => {
    await guest.runJob("migrate");
    expect(await guest.info()).toMatchObject({ pnode: secondary.name, snodes: [primary.name] });
    await guest.runJob("replace-disks", { mode: "replace_on_primary" }, "POST");
    expect(await runShellOn(third, `muster instances replica twice --resync`)).toBe(
      `the replica of twice is on ${primary.name}, and up to date\n`,
    );
    expect(await instances("replica", "twice", "--elsewhere")).toBe(
      `the replica of twice is on ${third.name}, and up to date\n`,
    );
  });
  expect(await guest.info()).toMatchObject({ pnode: secondary.name, snodes: [third.name] });
  await guest.untilRunningOnlyOn(secondary);
  await expectIdenticalDisks();
  await primary.until(
    "it has nothing of it",
    async () => (await disksOn(primary).catch(() => [""])).length === 0,
  );
}

/** The VM needs no resync after a clean failover. */
async function failOverCleanly(): Promise<void> {
  const { secondary } = await hostsByRole();
  const { compared } = await measureResync(() => guest.runJob("failover"), secondary);
  expect(compared).toBeLessThan(1);
  await guest.shell();
  await expectIdenticalDisks();
}

/** The VM loses no acknowledged write when its host fails, and never runs twice. */
async function losePrimaryHost(): Promise<void> {
  const { uuid } = await guest.info();
  const { primary, secondary, third } = await hostsByRole();
  const [log = ""] = (await filesOn(primary)).filter((path) => path.endsWith(`${uuid}/output.log`));
  const lastAcknowledged = async () =>
    Number([...(await readFile(log, "latin1")).matchAll(/answered (\d+)\./g)].at(-1)?.[1]);
  await (await guest.shell()).type(COUNTER_SCRIPT);
  await third.until("it counts", async () => (await lastAcknowledged()) > 10);
  await primary.stop("SIGKILL");
  const before = await lastAcknowledged();
  await third.until("it counts on without its agent", async () => (await lastAcknowledged()) > before);
  // With its agent dead, the replica's failure cannot be recorded, so the VM must block until it is fenced.
  for (const pid of await guest.replicaServers(secondary)) process.kill(pid, "SIGKILL");
  let qemuCountMax = 0;
  await third.until("it runs on the other host", async () => {
    qemuCountMax = Math.max(qemuCountMax, (await guest.qemuPids()).length);
    const { pnode, status } = await guest.info();
    return status === "running" && pnode === secondary.name;
  });
  expect(qemuCountMax).toBe(1);
  const found = await (await guest.shell()).run("dd if=/dev/vda skip=4096 count=1 2>/dev/null | head -1");
  expect(Number(found)).toBeGreaterThanOrEqual(await lastAcknowledged());
  expect(await guest.info()).toMatchObject({ snodes: [primary.name], replica: "behind" });
  const { sent } = await measureResync(() => primary.start().then(() => undefined), secondary);
  await guest.untilHostsReady();
  expect(sent, "of 17 MiB").toBeLessThan(2);
  await guest.untilRunningOnlyOn(secondary);
  await expectIdenticalDisks();
}

/** The VM does not fail over to a stale replica without --even-if-behind. */
async function losePrimaryHostWithStaleReplica(): Promise<void> {
  const { primary, secondary, third } = await hostsByRole();
  await secondary.stop("SIGKILL");
  for (const pid of await guest.replicaServers(secondary)) process.kill(pid, "SIGKILL");
  await untilReplica("behind");
  await primary.stop("SIGKILL");
  for (const pid of await guest.qemuPids(primary)) process.kill(pid, "SIGKILL");
  await secondary.start();
  await third.until("it says why it waits", async () =>
    String((await guest.info()).trouble).includes(`its replica on ${secondary.name} is behind`),
  );
  // Retry until the two remaining hosts have elected a leader that has reports from both.
  const SOON = { timeout: 60_000, interval: 500 };
  await vi.waitFor(
    () => expect(instances("move", "twice")).rejects.toThrow("has only an outdated replica of its disks"),
    SOON,
  );
  await third.until("it is moved", () =>
    runShellOn(guest.asked, mentioned("muster instances move vm3 --even-if-behind", { vm3: "twice" })).then(
      () => true,
      async () => (await guest.info()).pnode === secondary.name,
    ),
  );
  await primary.start();
  await guest.untilHostsReady();
  await guest.untilRunningOnlyOn(secondary);
  await expectIdenticalDisks();
}

/** The VM leaves nothing on either host when it is deleted. */
async function deleteGuest(): Promise<void> {
  await guest.delete();
  for (const agent of agents) {
    expect(await disksOn(agent)).toEqual([]);
    expect(await guest.replicaServers(agent)).toEqual([]);
  }
}

describe.skipIf(VM_SKIP_REASON !== null)(VM_SKIP_REASON ?? "a virtual machine with a replica", () => {
  beforeAll(async () => {
    directory = await mkdtemp(join(tmpdir(), "muster-guests-"));
    fleet = await TestFleet.create();
    const settings = { MUSTER_IMAGES: JSON.stringify([{ name: "small", ...(await makeGuest(directory)) }]) };
    for (let n = 1; n <= 3; n += 1) agents.push(await fleet.add(settings));
    await Promise.all(agents.map((agent) => agent.start()));
    await formCluster(agents);
    guest.asked = agents[0] as AgentProcess;
    await guest.enableDiskTemplates(["file"]);
    const create = ["create", "twice", "--image", "small", "--disk", "1G", "--disk-template", "drbd"];
    await expect(instances(...create)).rejects.toThrow("muster instances allow drbd");
    await instances("allow", "drbd");
  });

  afterAll(async () => {
    await fleet[Symbol.asyncDispose]();
    await rm(directory, { recursive: true });
  });

  test("keeps its data through replica faults, migration and host loss", { timeout: 900_000 }, async () => {
    await guest.create({ disk_template: "drbd", pnode: agents[1]?.name, snode: agents[2]?.name });
    await (await guest.shell()).run("dd if=/dev/urandom of=/dev/vda bs=1M seek=8 count=16 conv=fsync");
    await checkMirroring();
    await crashAndHangReplica();
    await restartAgentsAndChangeDisks();
    await migrateAndReplaceDisks();
    await failOverCleanly();
    await losePrimaryHost();
    await losePrimaryHostWithStaleReplica();
    await deleteGuest();
  });

  test("imports, evacuates and reinstalls with both disk copies in sync", async () => {
    const done = async (path: string, body: object) => {
      const { status, text } = await guest.ended((await guest.asked.post(path, body)).json as number);
      expect(status, text).toBe("success");
      return text;
    };
    const spec = { __version__: 1, os: "small", nics: [], start: false, ignore_ipolicy: true };
    const first = new ClusterGuest("first", agents);
    await done("/2/instances", { ...spec, mode: "create", name: "first", disks: [{ size: 4 }] });
    const host = await first.host();
    const empty = await disksOn(host);
    const [disk = ""] = (await filesOn(host)).filter(isDisk);
    await writeFile(disk, "exported", { flag: "r+" });
    const exported = await disksOn(host);
    await first.runJob("export", { mode: "local", destination: host.name });
    await first.delete();
    const imported = { mode: "import", name: "twice", src_path: "first", disks: [], disk_template: "drbd" };
    await done("/2/instances", { ...spec, ...imported });
    await expectIdenticalDisks();
    const { primary, secondary, third } = await hostsByRole();
    expect(await disksOn(secondary)).toEqual(exported);

    const jobs = /"jobs": \[\[true, \d+\], \[true, (\d+)\]/.exec(
      await done(`/2/nodes/${primary.name}/evacuate`, { mode: "all" }),
    );
    expect(await guest.ended(Number(jobs?.[1]))).toMatchObject({ status: "success" });
    expect(await guest.info()).toMatchObject({ pnode: secondary.name, snodes: [third.name] });
    expect(await disksOn(third)).toEqual(exported);

    await done("/2/instances/twice/reinstall", { start: false });
    await expectIdenticalDisks();
    expect(await disksOn(third)).toEqual(empty);
    await guest.delete();
  });
});
