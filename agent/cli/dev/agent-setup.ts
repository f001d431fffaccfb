import { existsSync } from "node:fs";
import { chmod, mkdir, mkdtempDisposable, readFile, rename, writeFile } from "node:fs/promises";
import { randomBytes } from "node:crypto";
import { createServer } from "node:net";
import { dirname, join, resolve } from "node:path";

import type { Credentials } from "#agent/cli/client/api-client.ts";
import { tryParseJson, isRecord } from "#shared/lib/json.ts";
import { UNIX_PATH_BYTES_MAX } from "#shared/lib/limits.ts";

export const DEFAULT_DEV_DIR = ".muster-dev";
/** Certificate bundle with which clients can verify all agents. */
export const CA_FILE = "ca.pem";
export const RUN_FILE = "running.json";
/** An agent first binds its socket under a name that ends in its pid. */
const SOCKET_BYTES_MAX = UNIX_PATH_BYTES_MAX - ".4194304".length;

/** One agent of the development cluster, with its own address, directory and ports. */
export interface DevAgent {
  readonly name: string;
  readonly address: string;
  readonly apiPort: number;
  readonly meshPort: number;
  readonly url: string;
  readonly socket: string;
  readonly dir: string;
  readonly dataDir: string;
  readonly configFile: string;
  readonly logFile: string;
}

/** An expected failure of the development cluster. The message is one sentence for the user. */
export class DevClusterError extends Error {
  override readonly name = "DevClusterError";
}

/** Assigns agent N the address 127.0.0.N, so that all agents can use the same two ports, as on separate hosts. */
export function planDevAgents(
  options: {
    readonly dir: string;
    readonly agents: number;
    readonly basePort: number;
  },
  socketDir?: string,
): readonly DevAgent[] {
  return Array.from({ length: options.agents }, (_, index) => {
    const name = `muster-${index + 1}`;
    const address = `127.0.0.${index + 1}`;
    const dir = join(resolve(options.dir), name);
    return {
      name,
      address,
      apiPort: options.basePort,
      meshPort: options.basePort + 1,
      url: `https://${address}:${options.basePort}`,
      socket: socketDir === undefined ? join(dir, "muster.sock") : join(socketDir, `${name}.sock`),
      dir,
      dataDir: join(dir, "data"),
      configFile: join(dir, "muster.json"),
      logFile: join(dir, "agent.log"),
    };
  });
}

/** Creates a private directory for the sockets if the agents' own are too deep. `TMPDIR` may be too deep as well. */
export async function makeSocketDir(
  agents: readonly DevAgent[],
): Promise<(AsyncDisposable & { readonly path: string }) | null> {
  if (agents.every(({ socket }) => Buffer.byteLength(socket) <= SOCKET_BYTES_MAX)) return null;
  return mkdtempDisposable("/tmp/muster-sockets-");
}

/** A temporary socket is a flag and never in muster.json: once its directory is gone, another user could create it. */
export function socketFlags({ dir, socket, url }: DevAgent): readonly string[] {
  return dirname(socket) === dir ? [] : ["--api-listen", `${url},unix:${socket}`];
}

/** Protects the user's files in a directory where no trial cluster has run yet. */
export function requireNoForeignFiles(dir: string, agents: readonly DevAgent[]): void {
  if (agents.some(({ configFile, logFile }) => existsSync(configFile) && existsSync(logFile))) return;
  const paths = [join(dir, CA_FILE), join(dir, RUN_FILE), ...agents.map((agent) => agent.dir)];
  const found = paths.find((path) => existsSync(path));
  if (found !== undefined) throw foreignFileError(found);
}

export function foreignFileError(path: string): DevClusterError {
  return new DevClusterError(
    `the trial cluster would overwrite ${path}; move it, or choose another directory with --dir`,
  );
}

/** Creates the agent's directory and its muster.json. */
export async function prepareDevAgent(agent: DevAgent): Promise<void> {
  await mkdir(agent.dir, { recursive: true, mode: 0o700 });
  const settings = {
    name: agent.name,
    data_dir: agent.dataDir,
    api_listen: [agent.url, ...(socketFlags(agent).length > 0 ? [] : [`unix:${agent.socket}`])],
    mesh_listen: [`${agent.address}:${agent.meshPort}`],
    mesh_beacon: "off",
    trial: "on",
    // Otherwise another local user could bootstrap the agent, and then run programs as this one.
    "bootstrap.callers": "socket",
    // Databases shut down cleanly, before the host's remaining processes are killed.
    "database.end_with_agent": "on",
  };
  await writeFile(agent.configFile, `${JSON.stringify(settings, null, 2)}\n`);
  await rename(agent.logFile, `${agent.logFile}.1`).catch(() => undefined); // There is no log to rotate on the first start.
}

export async function requireFreePorts(agents: readonly DevAgent[]): Promise<void> {
  for (const { address, apiPort, meshPort } of agents) {
    for (const port of [apiPort, meshPort]) {
      const code = await tryListen(address, port);
      if (code === "EADDRINUSE") {
        throw new DevClusterError(
          `${address}:${port} is in use by another process; stop it, or choose other ports with --base-port`,
        );
      }
      if (code !== null) throw new DevClusterError(`cannot listen on ${address}:${port} (${code})`);
    }
  }
}

function tryListen(address: string, port: number): Promise<string | null> {
  return new Promise((done) => {
    const server = createServer();
    server.once("error", (error: NodeJS.ErrnoException) => done(error.code ?? error.message));
    server.listen(port, address, () => server.close(() => done(null)));
  });
}

/** Reads the initial administrator's credentials from the directory, or generates them into an owner-only file. */
export async function loadCredentials(dir: string): Promise<Credentials> {
  const file = join(resolve(dir), "credentials.json");
  const text = await readFile(file, "utf8").catch(() => null);
  if (text === null) {
    const generated = { username: "admin", password: randomBytes(12).toString("base64url") };
    await mkdir(resolve(dir), { recursive: true, mode: 0o700 });
    await writeFile(file, `${JSON.stringify(generated, null, 2)}\n`, { mode: 0o600 });
    return generated;
  }
  await chmod(file, 0o600);
  const read = tryParseJson(text);
  if (isRecord(read) && typeof read["username"] === "string" && typeof read["password"] === "string") {
    return { username: read["username"], password: read["password"] };
  }
  throw new DevClusterError(`${file} is damaged; remove ${resolve(dir)} to start over`);
}
