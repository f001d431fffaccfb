import { existsSync } from "node:fs";
import { cp, readFile, writeFile } from "node:fs/promises";
import { join, relative, resolve } from "node:path";

import type { Credentials } from "#agent/cli/client/api-client.ts";
import { shellQuote } from "#shared/lib/human-readable-format.ts";

import { CA_FILE, DEFAULT_DEV_DIR, foreignFileError, socketFlags, type DevAgent } from "./agent-setup.ts";
import { isAgentInstalled } from "./find-cluster.ts";

const EXAMPLE = new URL("./example", import.meta.url);
const CACERT_LINE = /^cacert = .*/m;
const REQUESTS = [
  "/v1/bootstrap",
  "/api/v1/registry/nodes/new",
  "/2/nodes",
  "/clustering/v1/clusters",
  "/v3/clusters \\\n    -H 'OpenStack-API-Version: volume 3.7'",
];

/** Writes the files that the instructions name. An example that the user has edited is kept. */
export async function writeInstructionFiles(dir: string, { username, password }: Credentials): Promise<void> {
  const options = {
    cacert: join(dir, CA_FILE),
    user: `${username}:${password}`,
    noproxy: "*",
    "write-out": "\n",
  };
  const lines = Object.entries(options).map(([name, value]) => `${name} = ${JSON.stringify(value)}\n`);
  const file = join(dir, "curlrc");
  const text = `silent\nshow-error\n${lines.join("")}`;
  const former = existsSync(file) ? await readFile(file, "utf8").catch(() => "") : text;
  // The trial's own curlrc has its random password, and differs only if the directory has moved.
  if (former.replace(CACERT_LINE, "") !== text.replace(CACERT_LINE, "")) throw foreignFileError(file);
  await writeFile(file, text, { mode: 0o600 });
  await cp(EXAMPLE, join(dir, "example"), { recursive: true, force: false });
}

/** Returns what to try first. With the default options, it fits a terminal of 80 by 24 characters. */
export function instructions(
  dir: string,
  agents: readonly DevAgent[],
  { username, password }: Credentials,
  lastPid: number | null,
): string {
  const file = (name: string): string => shortPath(join(dir, name));
  const host = (index: number): DevAgent => agents.at(index % agents.length) as DevAgent;
  const isFound = dir === resolve(DEFAULT_DEV_DIR) && !isAgentInstalled() && !process.env["MUSTER_URL"];
  const muster = isFound ? cliCommand() : `${cliCommand()} --url unix:${shortPath(host(0).socket)}`;
  return [
    `Dashboard  ${host(0).url} (accept the cluster's own certificate)`,
    `Login      ${username}, password ${password}`,
    `CLI        ${muster} status`,
    "",
    "Any host serves the Redis Enterprise, Tarantool, Ganeti, Senlin and Cinder APIs:",
    ...REQUESTS.map((request, index) => `  curl -K ${file("curlrc")} ${host(index).url}${request}`),
    "",
    "Run three instances of an example. Programs run as you, and are not isolated:",
    `  ${muster} apply -f ${file("example/cluster.yaml")}`,
    `  ${muster} scaling-groups show hello  # addresses to try with curl`,
    ...(agents.length < 3
      ? []
      : [`  kill -9 ${lastPid}  # ${host(-1).name} fails, and its instance returns on another host`]),
    "",
    "Ctrl-C stops all processes. The next start resumes this cluster.",
  ].join("\n");
}

export function restartCommand(agent: DevAgent): string {
  return [cliCommand(), "agent --config", shortPath(agent.configFile), ...socketFlags(agent)].join(" ");
}

/** Returns a path for the shell, relative if it is below the working directory. */
export function shortPath(path: string): string {
  const below = relative(".", path);
  return shellQuote(/^(?:$|-|\.\.)/.test(below) ? path : below);
}

function cliCommand(): string {
  return process.env["npm_package_name"] === "muster" ? "npm run -s muster --" : "muster";
}
