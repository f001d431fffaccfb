import { randomBytes } from "node:crypto";
import { existsSync, lstatSync, readdirSync, readFileSync, readlinkSync, realpathSync } from "node:fs";
import { basename, dirname, join } from "node:path";
import { fileURLToPath } from "node:url";

import type { InstallOsRequest } from "#agent/ports/privileged.ts";

// Ganeti OS definitions; see ganeti-os-interface(7). Their scripts run as root and assume that all input comes from
// root.

const LAUNCHER = fileURLToPath(new URL("./definition.sh", import.meta.url));
/** Root's allowlist of the OS definition directories that the agent may run, one per line. */
const ALLOWLIST = "/etc/muster/allow-definitions";
/** Supported versions of Ganeti's OS API, newest first. */
const API_VERSIONS = [20, 15, 10];
const PATH = "/sbin:/bin:/usr/sbin:/usr/bin";
const WRITTEN_BY_OTHERS = 0o022;
const SECONDS_MAX = 6 * 3600;
const DISKS_MAX = 64;

/** Matches values that a shell does not split or expand, and that are neither an option nor a path. */
const WORD = /^(?:\w[\w.:+-]*)?$/;
const WORDS = /^(?!.*\.\.)(?:[\w/][\w.:,=+/-]*(?: (?!$)|$))*$/;
const ALLOWED_VARIABLES: readonly (readonly [name: RegExp, value: RegExp])[] = [
  [/^INSTANCE_(?:NAME|OS|UUID|CTIME|MTIME|PRIMARY_NODE|SECONDARY_NODES)$/, WORD],
  [/^(?:INSTANCE_HV_(?:kernel_args|root_path)|NIC_\d+_NETWORK_(?:SUBNET6?|TAGS))$/, WORDS],
  [/^(?:INSTANCE_(?:BE|HV)_[a-z_]+|INSTANCE_REINSTALL|NIC_COUNT|DISK_\d+_(?:UUID|NAME))$/, WORD],
  [/^NIC_\d+_(?:MAC|UUID|NAME|IP|MODE|BRIDGE|LINK|FRONTEND_TYPE)$/, WORD],
  [/^NIC_\d+_NETWORK_(?:NAME|UUID|GATEWAY6?|MAC_PREFIX)$/, WORD],
];

export interface Definition {
  readonly apiVersion: number;
  readonly variants: readonly string[];
  /** Names of the parameters that the OS definition supports, or null if its API version predates parameters. */
  readonly parameters: readonly string[] | null;
}

export function readDefinition(directory: string): Definition {
  const listed = (name: string): readonly string[] => linesOf(join(directory, name));
  const requireFile = (name: string): void => {
    if (!existsSync(join(directory, name)))
      throw new Error(`${directory} is not a valid OS definition: the file ${name} is missing`);
  };
  for (const name of ["ganeti_api_version", "create"]) requireFile(name);
  const versions = listed("ganeti_api_version").map(Number);
  const apiVersion = API_VERSIONS.find((one) => versions.includes(one));
  if (apiVersion === undefined)
    throw new Error(`${directory} must support one of the Ganeti OS API versions ${API_VERSIONS.join(", ")}`);
  if (apiVersion >= 20) requireFile("verify");
  return {
    apiVersion,
    variants: apiVersion >= 15 ? listed("variants.list") : [],
    parameters: apiVersion >= 20 ? listed("parameters.list").map((line) => line.replace(/\s.*/, "")) : null,
  };
}

/** Returns a file's lines without comments or blank lines. A missing file yields none. */
export function linesOf(path: string): readonly string[] {
  const lines = existsSync(path) ? readFileSync(path, "utf8").split("\n") : [];
  return lines.map((line) => line.trim()).filter((line) => line !== "" && !line.startsWith("#"));
}

export function requireAllowedDefinition(directory: string, list = ALLOWLIST): void {
  if (!linesOf(list).some((line) => line.replace(/\/+$/, "") === directory))
    throw new Error(
      `the OS definition is not allowed on this host; as root, run \`echo ${directory} >>${list}\``,
    );
  requireRootOwned(list);
}

/** Throws unless only root can modify anything in the directory. */
export function requireRootOwnedTree(directory: string): void {
  requireRootOwned(directory);
  for (const entry of readdirSync(directory, { withFileTypes: true }))
    (entry.isDirectory() ? requireRootOwnedTree : requireRootOwned)(`${directory}/${entry.name}`);
}

/** Throws unless only root can modify the file and every directory and symlink on its path. */
export function requireRootOwned(path: string): void {
  realpathSync(path); // Throws on dangling or circular symlinks.
  let prefix = "";
  for (const name of path.split("/").filter((one) => one !== "")) {
    prefix += `/${name}`;
    const found = lstatSync(prefix);
    if (found.uid !== 0 || (!found.isSymbolicLink() && (found.mode & WRITTEN_BY_OTHERS) !== 0))
      throw new Error(`${prefix} must be owned by root and writable only by root`);
    if (!found.isSymbolicLink()) continue;
    const target = readlinkSync(prefix);
    requireRootOwned(target.startsWith("/") ? target : `${dirname(prefix)}/${target}`);
  }
}

export function isAllowedScriptVariable(name: string, value: unknown): boolean {
  return (
    typeof value === "string" &&
    ALLOWED_VARIABLES.find(([pattern]) => pattern.test(name))?.[1].test(value) === true
  );
}

export interface Installation {
  /** A name that is unique to this OS installation. */
  readonly name: string;
  readonly command: readonly [string, ...string[]];
  /** The command that cleans up if the OS installation is killed. */
  readonly cleanup: readonly [string, ...string[]];
  readonly variables: Readonly<Record<string, string>>;
}

/** Validates an untrusted install request and returns the command for root. `owner` writes the disks. */
export function installationOf(
  request: InstallOsRequest,
  owner: { readonly uid: number; readonly gid: number },
): Installation {
  const { folder: directory, variant, parameters, facts, disks, seconds } = request;
  requireRootOwnedTree(directory);
  const { apiVersion, variants, parameters: known } = readDefinition(directory);
  // The OS variant must be validated because the definition's scripts use it as a file name.
  if (!(variants.length === 0 ? [""] : variants).includes(variant))
    throw new Error(`${basename(directory)} has no variant '${variant}'`);
  for (const [name, value] of Object.entries(parameters))
    if (known?.includes(name) !== true || !/^[\w-]+$/.test(name) || !isText(value))
      throw new Error(`${basename(directory)} does not accept the parameter '${name}' or its value`);
  for (const [name, value] of Object.entries(facts))
    if (!isAllowedScriptVariable(name, value))
      throw new Error(`${name}=${JSON.stringify(value)} cannot be passed to an OS definition's scripts`);
  const files = disks ?? [];
  if (!isCount(seconds) || seconds > SECONDS_MAX) throw new Error("invalid root helper request: bad timeout");
  if (files.length > DISKS_MAX || !files.every(({ path, size }) => isText(path) && isCount(size)))
    throw new Error("invalid root helper request: bad disk list");

  const name = `install-${randomBytes(8).toString("hex")}`;
  const scratch = `/var/tmp/muster-${name}`;
  // An OS definition's `create` script relies on its `verify` script having run first.
  const scripts = [...(known === null ? [] : ["verify"]), ...(disks === null ? [] : ["create"])];
  const parameterVariables = Object.entries(parameters).map(
    ([key, value]) => [`OSP_${key.toUpperCase().replaceAll("-", "_")}`, value] as const,
  );
  const diskVariables = files.flatMap(({ size }, index) =>
    Object.entries({
      PATH: `${scratch}/disk${index}`,
      SIZE: String(size),
      ACCESS: "rw",
      FRONTEND_TYPE: "paravirtual",
      BACKEND_TYPE: "file:loop",
    }).map(([key, value]) => [`DISK_${index}_${key}`, value] as const),
  );
  const args = [seconds, directory, scripts.join(","), owner.uid, owner.gid].map(String);
  const targets = files.flatMap(({ path, size }) => [String(size), path]);
  return {
    name,
    command: ["/bin/bash", LAUNCHER, "run", scratch, ...args, ...targets],
    cleanup: ["/bin/bash", LAUNCHER, "tidy", scratch],
    variables: {
      ...facts,
      ...Object.fromEntries([...parameterVariables, ...diskVariables]),
      PATH,
      OS_API_VERSION: String(apiVersion),
      OS_NAME: basename(directory),
      OS_VARIANT: variant,
      DEBUG_LEVEL: "0",
      HYPERVISOR: "kvm",
      DISK_COUNT: String(files.length),
    },
  };
}

const isText = (value: unknown): boolean => typeof value === "string" && !value.includes("\0");
const isCount = (value: number): boolean => Number.isSafeInteger(value) && value > 0;
