import { execFile } from "node:child_process";
import { existsSync } from "node:fs";
import { glob, open, readdir, readFile, readlink, stat } from "node:fs/promises";
import { join } from "node:path";
import { promisify } from "node:util";

import type { AgentProcess } from "#test/support/fleet/agent-processes.ts";

import { factsOfSnapshot, snapshotIn, type Facts, type Item } from "./facts.ts";
import type { OldCluster } from "./old-cluster.ts";
import { CRASH_FILE, readStarts } from "./program.ts";
import { LoginKeyFiles } from "#agent/credentials/database-login-key-files.ts";
import { valueCipher } from "#agent/credentials/value-cipher.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";

type Fact = readonly [subject: string, value: string];

/** Matches the processes of workloads. The others are an agent's helpers, which each version may replace. */
const WORKLOAD = /^(?:sh|redis-server|tarantool|haproxy|qemu\S*) in /;

/** Returns what the kernel and the programs show: processes, starts, listening sockets and files. */
export async function observeHosts(cluster: OldCluster): Promise<Facts> {
  const processes = await listProcesses(cluster);
  const starts = (await readStarts(cluster)).map(({ name, pid }): Fact => [
    `start of ${name} as ${pid}`,
    "recorded",
  ]);
  return new Map([
    ...[...processes].flatMap(([pid, what]): Fact[] =>
      WORKLOAD.test(what) ? [[`process ${pid}`, what]] : [],
    ),
    ...starts,
    ...(await listPorts(cluster, processes)),
    ...(await listFiles(cluster)),
  ]);
}

/** Describes the processes that run in the cluster's directory or name it, except agents and crash loops. */
async function listProcesses({ root, hosts }: OldCluster): Promise<Map<number, string>> {
  const processes = new Map<number, string>();
  const pids = (await readdir("/proc")).filter((name) => /^\d+$/.test(name)).map(Number);
  for (const pid of pids.filter((one) => hosts.every((host) => host.pid !== one))) {
    // A process may exit at any time.
    const read = (file: string) => readFile(`/proc/${pid}/${file}`, "utf8").catch(() => "");
    const directory = await readlink(`/proc/${pid}/cwd`).catch(() => "");
    const command = await read("cmdline");
    if (!`${directory} ${command}`.includes(`${root}/`) || existsSync(join(directory, CRASH_FILE))) continue;
    processes.set(pid, `${(await read("comm")).trim()} in ${directory.replace(`${root}/`, "")}`);
  }
  return processes;
}

/** Lists the listening sockets. A workload's has its inode, which changes if the port is closed and opened again. */
async function listPorts({ hosts }: OldCluster, processes: ReadonlyMap<number, string>): Promise<Fact[]> {
  const { stdout } = await promisify(execFile)("ss", ["-Hlntupe"]);
  const agents = hosts.map(({ pid, name }) => [pid, `agent of ${name}`] as const);
  const owners = new Map([...processes, ...agents]);
  const sockets = stdout.matchAll(/^(\w+) +\S+ +\d+ +\d+ +(\S+) (.*) ino:(\d+)/gm);
  return [...sockets].flatMap(([, protocol, address, users = "", inode]): Fact[] => {
    const [owner] = [...users.matchAll(/pid=(\d+)/g)].flatMap(([, pid]) => owners.get(Number(pid)) ?? []);
    if (owner === undefined) return [];
    return [[`port ${protocol} ${address}`, owner.startsWith("agent") ? owner : `${owner}, socket ${inode}`]];
  });
}

/** The directories of instances and databases, and the disks in them. */
const FILES = [
  "host-*/{instances,databases}/*",
  "host-*/persist/instances/*",
  "host-*/persist/instances/*/*",
];

async function listFiles({ root }: OldCluster): Promise<Fact[]> {
  const facts: Fact[] = [];
  for await (const path of glob(FILES, { cwd: root })) {
    const found = await stat(join(root, path)).catch(() => null);
    if (found === null) continue;
    if (found.isDirectory()) facts.push([`directory ${path}`, `inode ${found.ino}`]);
    else if (/\/disk[^/]*$/.test(path)) {
      await using file = await open(join(root, path));
      const { buffer } = await file.read({ buffer: Buffer.alloc(16) });
      facts.push([`disk ${path}`, `inode ${found.ino}, begins with ${buffer.toString("hex")}`]);
    }
  }
  return facts;
}

/** Returns the snapshot of a host's registry, with the workloads' values decrypted. */
export async function readSnapshot(host: AgentProcess): Promise<string> {
  const snapshot = snapshotIn((await host.get("/muster/v1/backup")).text);
  const files = new LoginKeyFiles(join(host.dir, "login-keys"), { log: new RecordingLog() });
  await files.read();
  const { decrypt } = valueCipher({ active: () => null, byId: (id) => files.keys.get(id) });
  return snapshot.replaceAll(/"\\u0000[\w.-]+"/g, (json) => JSON.stringify(decrypt(JSON.parse(json))));
}

/** The API's lists: the path, the key of the list in the response, and the compared fields. */
const LISTS = [
  ["/muster/v1/members", "members", ["name", "uid"]],
  ["/api/v1/zone", "data", ["name", "id"]],
  ["/2/nodes?bulk=1", null, ["name", "drained", "offline", "pinst_cnt"]],
  ["/2/instances?bulk=1", null, ["name", "uuid", "pnode", "admin_state", "disk.sizes", "nic.ips"]],
  ["/clustering/v1/clusters", "clusters", ["name", "desired_capacity", "max_size", "nodes", "policies"]],
  ["/clustering/v1/nodes", "nodes", ["name", "physical_id"]],
  ["/clustering/v1/receivers", "receivers", ["name", "channel"]],
] as const;

/**
 * The parts of the registry that change in an idle cluster. Reading the backup is audited, a slow restart
 * of an agent may move a primary, and a group's status follows its crash loops and its hosts' reports.
 */
const VOLATILE =
  /^record (?:audit |masters |elastic(?:Clusters|Nodes) .* (?:status|reason|revision|updatedAt)$)/;

/** Returns what the agents report: the API's lists, and every field of every record in the registry. */
export async function observeReports(cluster: OldCluster): Promise<Facts> {
  const facts = new Map<string, string>();
  for (const [path, key, [name, ...fields]] of LISTS) {
    const response = await cluster.request("GET", path);
    for (const item of (key === null ? response : response[key]) as Item[])
      for (const field of fields)
        facts.set(`list ${path} ${String(item[name])} ${field}`, JSON.stringify(item[field]));
  }
  const records = factsOfSnapshot(await readSnapshot(cluster.hosts[0]));
  return new Map([...facts, ...records].filter(([subject]) => !VOLATILE.test(subject)));
}
