import { execSync } from "node:child_process";
import { once } from "node:events";
import { readdirSync, readFileSync } from "node:fs";

// Runs on a packaged host, as root, and prints what muster uses there as one line of JSON. It imports only Node.

const INSPECTOR = "127.0.0.1:9229";
const MB = 2 ** 20;
/** Backups, retained files and kept output. Their limit is a retention period of days, which no soak reaches. */
const RETAINED = ["persist/databases", "persist/instances/muster-retired", "kept-output"];

const output = (script: string): string => execSync(script, { encoding: "utf8", shell: "bash" }).trim();
const count = (script: string): number => Number(output(`${script} | wc -l`));
const sum = (values: readonly number[]): number => values.reduce((total, value) => total + value, 0);

function megabytesOnDisk(paths: string): number {
  // Files vanish while du runs, which it reports with a status of 1.
  return Number(output(`du -cxk ${paths} 2>/dev/null | tail -n 1 | cut -f 1`)) / 1024;
}

/** Collects the agent's garbage through V8's inspector, and returns what remains on its heap and in its buffers. */
async function liveHeapMegabytes(pid: number): Promise<number> {
  process.kill(pid, "SIGUSR1");
  const targets = output(`curl -s --retry 30 --retry-delay 1 --retry-connrefused ${INSPECTOR}/json`);
  const [{ id }] = JSON.parse(targets) as [{ id: string }];
  const socket = new WebSocket(`ws://${INSPECTOR}/${id}`);
  await once(socket, "open");
  const call = async <T>(method: string): Promise<T> => {
    socket.send(JSON.stringify({ id: 1, method }));
    const [{ data }] = (await once(socket, "message")) as [{ data: string }];
    return (JSON.parse(data) as { result: T }).result;
  };
  await call("HeapProfiler.collectGarbage");
  const usage = await call<{ usedSize: number; backingStorageSize: number }>("Runtime.getHeapUsage");
  socket.close();
  return (usage.usedSize + usage.backingStorageSize) / MB;
}

function descriptorsOf(pid: string): number {
  try {
    return readdirSync(`/proc/${pid}/fd`).length;
  } catch {
    // The process has exited since it was listed.
    return 0;
  }
}

const agent = output("systemctl show --value --property=MainPID muster");
const processes = readdirSync("/proc").filter((name) => /^\d+$/.test(name));
const retained = megabytesOnDisk(RETAINED.map((name) => `/var/lib/muster/${name}`).join(" "));

const usage = {
  heap: await liveHeapMegabytes(Number(agent)),
  resident: Number(/RssAnon:\s+(\d+)/.exec(readFileSync(`/proc/${agent}/status`, "utf8"))?.[1]) / 1024,
  agentDescriptors: descriptorsOf(agent),
  descriptors: sum(processes.map(descriptorsOf)),
  processes: processes.length,
  units: count("systemctl list-units --all --no-legend"),
  mounts: count("cat /proc/[0-9]*/mounts 2>/dev/null | sort -u"),
  journalFiles: count("ls /var/log/journal/*/*.journal | grep -v @"),
  firewall: count("nft list ruleset"),
  registry: Number(output("muster backup save /tmp/soak >&2; wc -c </tmp/soak; rm /tmp/soak")) / MB,
  disk: megabytesOnDisk("/var/lib/muster /var/cache/muster /run/muster*") - retained,
  retained,
};

export type HostUsage = typeof usage;

console.log(JSON.stringify({ agent, usage }));
