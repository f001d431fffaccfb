import { statSync } from "node:fs";
import { mkdir } from "node:fs/promises";
import { join } from "node:path";

import { residentMegabytes } from "#test/bench/process-stats.ts";
import type { Report } from "#test/bench/report.ts";
import { median } from "#test/bench/statistics.ts";
import { formCluster, type AgentProcess, type TestFleet } from "#test/support/fleet/agent-processes.ts";
import { GUEST_MIB, makeGuest, VM_SKIP_REASON } from "#test/support/instances/vm-guest.ts";
import { ClusterGuest } from "#test/support/fleet/vm-fixture.ts";

const MIGRATIONS = 20;
/** Shell command that makes the guest print continuously. The output goes to a file on its current host. */
const TICK = "(while :; do echo tick; usleep 5000; done) & true";
const POLL_INTERVAL_MS = 3;

/** Measures boot time and migration downtime of a small Linux VM under QEMU on three hosts. */
export async function benchVms(report: Report, fleet: TestFleet): Promise<void> {
  if (VM_SKIP_REASON !== null) throw new Error(VM_SKIP_REASON);
  const shared = join(fleet.root, "shared");
  await mkdir(shared);
  const images = JSON.stringify([{ name: "small", ...(await makeGuest(fleet.root)) }]);
  const agents: AgentProcess[] = [];
  for (let n = 0; n < 3; n += 1)
    agents.push(await fleet.add({ MUSTER_IMAGES: images, MUSTER_SHARED_PATH: shared }));
  await Promise.all(agents.map((agent) => agent.start()));
  await formCluster(agents);
  for (const template of ["file", "sharedfile", "drbd"]) {
    report.chapter(
      `A VM of ${GUEST_MIB} MiB with a disk of 64 MiB (${template}), emulated where KVM is unavailable`,
    );
    const guest = new ClusterGuest(template, agents);
    await guest.enableDiskTemplates([template]);
    const began = performance.now();
    await guest.create({ disk_template: template });
    report.row("VM creation, until its shell responds", performance.now() - began, "ms");
    const { uuid } = await guest.info();
    const outputs = agents.map(({ dir }) => join(dir, "instances", uuid, "output.log"));
    await (await guest.shell()).type(TICK);
    const [jobs, gaps]: [number[], number[]] = [[], []];
    for (let n = 0; n < MIGRATIONS; n += 1) {
      const from = await guest.host();
      const at = performance.now();
      const gap = await longestOutputGap(outputs, () => guest.runJob("migrate"));
      jobs.push(performance.now() - at);
      gaps.push(gap);
      await from.until("it is gone there", async () => (await guest.qemuPids(from)).length === 0);
    }
    report.row(`migration time, n = ${MIGRATIONS}, p50`, median(jobs), "ms");
    report.row(`migration time, n = ${MIGRATIONS}, slowest`, Math.max(...jobs), "ms");
    report.row("VM downtime, p50", median(gaps), "ms");
    report.row("VM downtime, slowest", Math.max(...gaps), "ms");
    report.row("QEMU memory", residentMegabytes((await guest.qemuPids())[0] ?? 0), "MB");
    if (template === "drbd") await measureFailover(report, guest, agents);
    await guest.delete();
  }
}

/** Measures VM failover after a simulated power failure of its host, then restarts the host. */
async function measureFailover(
  report: Report,
  guest: ClusterGuest,
  agents: readonly AgentProcess[],
): Promise<void> {
  const host = await guest.host();
  guest.asked = agents.find((one) => one !== host) as AgentProcess;
  await guest.runJob("replace-disks", { mode: "replace_auto" }, "POST");
  const began = performance.now();
  for (const pid of await guest.qemuPids()) process.kill(pid, "SIGSTOP");
  await host.stop("SIGKILL");
  await guest.asked.until("it runs elsewhere", async () => {
    const { pnode, status } = await guest.info();
    return pnode !== host.name && status === "running";
  });
  await guest.shell();
  report.row(
    "host failure, until the VM's shell responds on the other host",
    performance.now() - began,
    "ms",
  );
  await host.start();
  await guest.asked.until("the host is back", async () => {
    const members = (await guest.asked.get("/muster/v1/members")).json.members as { liveness: string }[];
    return members.every(({ liveness }) => liveness === "alive");
  });
  await guest.runJob("replace-disks", { mode: "replace_auto" }, "POST");
}

/** Returns the longest time, in milliseconds, in which none of the files grew while `work` ran. */
async function longestOutputGap(paths: readonly string[], work: () => Promise<void>): Promise<number> {
  const sizesNow = () => paths.map((path) => statSync(path, { throwIfNoEntry: false })?.size ?? 0);
  let [sizes, lastOutputMs, longestMs] = [sizesNow(), performance.now(), 0];
  const pollTimer = setInterval(() => {
    const before = sizes;
    sizes = sizesNow();
    longestMs = Math.max(longestMs, performance.now() - lastOutputMs);
    if (sizes.some((size, i) => size > (before[i] ?? 0))) lastOutputMs = performance.now();
  }, POLL_INTERVAL_MS);
  await work().finally(() => clearInterval(pollTimer));
  return longestMs;
}
