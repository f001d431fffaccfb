import { execFile } from "node:child_process";
import { existsSync, readlinkSync, statSync } from "node:fs";
import { basename, dirname, join, normalize } from "node:path";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";

import type { Command } from "commander";

import { CliError } from "#agent/cli/client/api-client.ts";
import { printLine } from "#agent/cli/output/terminal-output.ts";
import { isSafeUnitPath } from "#shared/lib/file-path-checks.ts";
import { REDIS_FILES } from "#shared/lib/redis-credential-files.ts";

import { checkBackupPath } from "./backup-path-check.ts";
import {
  checkBucketKeyFile,
  checkBackupEncryption,
  checkEngineFiles,
  type EngineFiles,
} from "./credential-file-checks.ts";
import { checkGuestPrerequisites, checkVolumePrerequisites, type ImagePaths } from "./guest-prerequisites.ts";
import { readUnitPermissions } from "./systemd-permissions.ts";
import {
  externalDirectories,
  missingDropInLines,
  type UnitPermissions,
  type UnitRequirements,
} from "./systemd-requirements.ts";

const MAIN = fileURLToPath(new URL("../../main.ts", import.meta.url));
const UNIT = "muster.service";
const DROP_IN = `/etc/systemd/system/${UNIT}.d/local.conf`;
/** Directory in which systemd passes secrets to the service: systemd.exec(5), `LoadCredential=`. */
const CREDENTIALS_DIR = `/run/credentials/${UNIT}`;
const ROOT_HELPER_SOCKET = "/run/muster-privileged.sock";
const DIRECTORY_SETTINGS = [
  "data_dir",
  "persistent_path",
  "ephemeral_path",
  "bigstore_path",
  "instances_path",
  "exports_path",
  "shared_path",
];
/** Files in the data directory that may be symlinks to systemd credentials. */
const API_FILES = ["api-certificate.pem", "api-key.pem"];

/** Port that load balancers listen on unless their policy sets another. */
const DEFAULT_BALANCER_PORT = 80;

/** The effective settings that the config check reads. Any field may be missing or have another type. */
interface Settings {
  readonly [key: string]: unknown;
  readonly api_listen?: readonly string[];
  readonly mesh_listen?: readonly string[];
  readonly engines?: readonly (EngineFiles & {
    readonly name?: string;
    readonly isolated?: boolean;
    readonly work_dir?: string;
    readonly listen?: string;
    readonly managed?: boolean;
  })[];
  readonly images?: readonly ImagePaths[];
  readonly volume_group?: string;
  readonly balancer_listen?: string;
  readonly ganeti?: { readonly users?: string };
  readonly database?: {
    readonly backup_path?: string;
    readonly backup_s3_key_file?: string;
    readonly backup_encryption_key_file?: string;
  };
}

/** Registers `muster config check`, which validates the agent's settings and its systemd unit's permissions. */
export function settingsCheckCommand(config: Command): void {
  config
    .command("check")
    .description(
      "validate the agent's settings and check that its systemd service has the permissions they need",
    )
    .option("--config <file>", "settings file to check (default: /etc/muster/muster.json)")
    .action(async (options: { config?: string }) => {
      const { settings, advice, dropIn } = await checkSettings(options.config, () => "the lines above");
      if (dropIn.length > 0) printLine(["[Service]", ...dropIn].join("\n"));
      if (advice.length > 0) throw new CliError(advice.join("; "));
      const unisolated = unisolatedEngines(settings);
      if (unisolated.length > 0)
        printLine(
          `these databases are not isolated and run with all permissions of the agent's user: ${unisolated.join(", ")} (see docs/reference/SECURITY.md)`,
        );
      printLine("the settings are valid");
    });
}

type NameLines = (lines: readonly string[]) => string;

/**
 * Returns the remaining setup actions and the lines needed in a systemd drop-in. Rejects with `CliError` if the
 * settings are invalid. `nameLines` says how the advice refers to those lines.
 */
export async function checkSettings(file: string | undefined, nameLines: NameLines) {
  const settings = await loadEffectiveSettings(file);
  const permissions = await readUnitPermissions(UNIT);
  const requirements = unitRequirementsOf(settings);
  const { backup_path: backups, backup_s3_key_file: keyFile } = settings.database ?? {};
  const advice = [
    ...(await checkEngineFiles(settings.engines ?? [], CREDENTIALS_DIR)),
    ...checkIsolation(settings),
    ...(await checkBucketKeyFile(keyFile, CREDENTIALS_DIR)),
    ...(await checkBackupEncryption(settings.database?.backup_encryption_key_file, CREDENTIALS_DIR)),
    ...(backups === undefined || keyFile !== undefined
      ? []
      : await checkBackupPath(backups, String(settings["data_dir"]))),
    ...(await checkGuestPrerequisites(settings.images ?? [], existsSync(ROOT_HELPER_SOCKET))),
    ...(await checkVolumePrerequisites(settings.volume_group, existsSync(ROOT_HELPER_SOCKET))),
    ...(permissions === null ? [] : adviceFor(requirements, permissions, nameLines)),
  ];
  return {
    settings,
    advice,
    dropIn: permissions === null ? [] : missingDropInLines(requirements, permissions),
  };
}

/** Returns the names of managed engines that run as the agent's user. */
function unisolatedEngines({ engines = [] }: Settings): readonly string[] {
  const hasSocket = existsSync(ROOT_HELPER_SOCKET);
  return engines
    .filter(({ managed, isolated }) => managed !== false && (!hasSocket || isolated === false))
    .map(({ name = "" }) => name);
}

/** Returns the advice for managed engines that would not start, because no unit can get their directory. */
function checkIsolation({ engines = [], data_dir }: Settings): readonly string[] {
  if (!existsSync(ROOT_HELPER_SOCKET)) return [];
  const owners = [ownerOf(String(data_dir)), null];
  return engines
    .filter(({ managed, isolated }) => managed !== false && isolated !== false)
    .filter(({ work_dir = "" }) => !isSafeUnitPath(work_dir) || !owners.includes(ownerOf(work_dir)))
    .map(
      ({ name = "" }) =>
        `give the database ${name} a work_dir that the agent's user owns, without any of :"'\\%, or set \`isolated\` to false`,
    );
}

function ownerOf(path: string): number | null {
  try {
    return statSync(path).uid;
  } catch {
    return null;
  }
}

function adviceFor(
  requirements: UnitRequirements,
  permissions: UnitPermissions,
  nameLines: NameLines,
): readonly string[] {
  const advice: string[] = [];
  const lines = missingDropInLines(requirements, permissions);
  if (lines.length > 0) {
    advice.push(
      `the systemd service lacks permissions that these settings need; add ${nameLines(lines)} to ${DROP_IN}, then run \`systemctl daemon-reload\``,
    );
  }
  const absent = externalDirectories(requirements, permissions).filter(isAbsent);
  if (absent.length > 0) {
    advice.push(
      `a configured directory is missing; mount its disk, or run \`install -d -o muster -g muster -m 0700 ${absent.join(" ")}\``,
    );
  }
  return advice;
}

/** Returns the effective settings, as parsed by the agent itself. Rejects with `CliError` if they are invalid. */
export async function loadEffectiveSettings(file: string | undefined): Promise<Settings> {
  const flags = file === undefined ? [] : ["--config", file];
  try {
    const { stdout } = await promisify(execFile)(process.execPath, [MAIN, ...flags, "--print-config"]);
    return JSON.parse(stdout) as Settings;
  } catch (error) {
    const { stderr } = error as { readonly stderr?: string };
    if (stderr === undefined || stderr === "") throw error;
    throw new CliError(
      stderr
        .trim()
        .replaceAll(/^muster: /gm, "")
        .replaceAll("\n", "; "),
    );
  }
}

function unitRequirementsOf(settings: Settings): UnitRequirements {
  const paths = [...DIRECTORY_SETTINGS.map((key) => settings[key]), settings.database?.backup_path];
  const engines = settings.engines ?? [];
  const managedEngines = engines.filter(({ managed }) => managed !== false);
  const listening = [
    ...(settings.api_listen ?? []),
    ...(settings.mesh_listen ?? []),
    ...managedEngines.map(({ listen }) => listen ?? ""),
  ];
  const files = [
    settings.ganeti?.users,
    settings.database?.backup_s3_key_file,
    settings.database?.backup_encryption_key_file,
    ...engines.flatMap((engine) => REDIS_FILES.map((key) => engine[key])),
    ...API_FILES.map((name) => symlinkTarget(String(settings["data_dir"]), name)),
  ];
  // Without the setting, a service runs load balancers only as isolated units, which need nothing from its own unit.
  const hasBalancer = ![undefined, "off"].includes(settings.balancer_listen);
  return {
    directories: [...paths, ...engines.map(({ work_dir }) => work_dir)]
      .filter((path) => typeof path === "string")
      .map(normalize),
    ports: [
      ...listening.flatMap((address) => {
        const port = /:(\d+)\/?$/.exec(address)?.[1];
        return port === undefined ? [] : [Number(port)];
      }),
      ...(hasBalancer ? [DEFAULT_BALANCER_PORT] : []),
    ],
    credentials: files
      .filter((file) => typeof file === "string")
      .flatMap((file) => (dirname(file) === CREDENTIALS_DIR ? [basename(file)] : [])),
    startsPrograms: hasBalancer || managedEngines.length + (settings.images ?? []).length > 0,
  };
}

function symlinkTarget(directory: string, name: string): string | null {
  try {
    return readlinkSync(join(directory, name));
  } catch {
    return null;
  }
}

/** Returns true if the path is known not to exist. An inaccessible path does not count as absent. */
function isAbsent(path: string): boolean {
  try {
    return statSync(path, { throwIfNoEntry: false }) === undefined;
  } catch {
    return false;
  }
}
