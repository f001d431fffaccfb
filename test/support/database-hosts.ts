import { join } from "node:path";

import { readPidFile } from "#agent/host/supervision/pid-file.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";
import { AUTH, type AgentProcess, type TestFleet } from "#test/support/fleet/agent-processes.ts";
import { APPLICATION } from "#test/support/instances/application-login.ts";
import { freePort } from "#test/support/fleet/free-port.ts";

export const KINDS = ["tarantool", "redis"] as const;
export type Kind = (typeof KINDS)[number];

/** A database process supervised by its host's agent. */
export interface Database {
  readonly host: AgentProcess;
  readonly kind: Kind;
  readonly name: string;
  readonly address: string;
  readonly workDir: string;
}

/** Adds a host with one database of each engine to the fleet, without starting it. */
export async function addDatabaseHost(fleet: TestFleet): Promise<readonly Database[]> {
  const ports = { tarantool: await freePort(), redis: await freePort() };
  return declareDatabases(await fleet.add(), "127.0.0.1", ports);
}

/** Configures one database of each engine on a host that has not started yet. */
export function declareDatabases(
  host: AgentProcess,
  address: string,
  ports: Readonly<Record<Kind, number>>,
  kinds: readonly Kind[] = KINDS,
): readonly Database[] {
  const databases = kinds.map((kind): Database => {
    const [name, workDir] = [`${kind}-${host.name}`, join(host.dir, kind)];
    return { host, kind, name, address: `${address}:${ports[kind]}`, workDir };
  });
  const engines = databases.map(({ kind, name, workDir, address }) => ({
    engine: kind,
    name,
    work_dir: workDir,
    listen: address,
  }));
  host.env["MUSTER_ENGINES"] = JSON.stringify(engines);
  return databases;
}

/** Returns the pid of the database or lease watchdog in the directory, or null if none has started. */
export async function pidIn(directory: string): Promise<number | null> {
  return (await readPidFile(directory))?.pid ?? null;
}

/** Kills the process group that an agent supervises in the directory. */
export async function killProcessIn(directory: string): Promise<void> {
  const pid = await pidIn(directory);
  try {
    if (pid !== null) process.kill(-pid, "SIGKILL");
  } catch (error) {
    if (errorCode(error) !== "ESRCH") throw error;
  }
}

export function killDatabase({ workDir }: Database): Promise<void> {
  return killProcessIn(workDir);
}

const watchdogDirectory = ({ host }: Database): string => join(host.dir, "watchdog");

/** Kills a database and its lease watchdog, as a host crash would. */
export async function killWithWatchdog(database: Database): Promise<void> {
  await killProcessIn(watchdogDirectory(database));
  await killDatabase(database);
}

/** Waits until the cluster has detected the databases and returns their uuids in the same order. */
export async function waitForDetection(
  agent: AgentProcess,
  databases: readonly Database[],
): Promise<string[]> {
  let uuids: (string | undefined)[] = [];
  await agent.until("the databases are detected", async () => {
    const { json } = await agent.get("/api/v1/registry/nodes/new");
    const nodes = (json?.data ?? []) as readonly { readonly uuid: string; readonly name: string }[];
    uuids = databases.map(({ name }) => nodes.find((node) => node.name === name)?.uuid);
    return !uuids.includes(undefined);
  });
  return uuids as string[];
}

/** Registers detected databases and stages a replica set, with the first as primary, without applying it. */
export async function stageSet(
  agent: AgentProcess,
  databases: readonly Database[],
  uuids: readonly string[],
  {
    cfg = {},
    promise: durability = "fast",
    name,
  }: { readonly cfg?: object; readonly promise?: "fast" | "safe"; readonly name?: string } = {},
): Promise<void> {
  const call = async (path: string, body: object): Promise<void> => {
    const response = await agent.call(path, { method: "POST", body, auth: AUTH });
    if (response.status !== 200) throw new Error(`${path} answered ${response.status}: ${response.text}`);
  };
  for (const [at, { address }] of databases.entries()) {
    await call("/api/v1/registry/node", {
      zone_id: 1,
      uuid: uuids[at],
      uri: address,
      user: `${APPLICATION.name}:${APPLICATION.password}`,
      repl_user: "copier:kept-by-the-copier",
      cfg,
    });
  }
  const replicaset = uuids.map((uuid, at) => ({ uuid, master: at === 0 }));
  await call("/api/v1/replicaset", { replicaset, promise: durability, ...(name !== undefined && { name }) });
}
