import { execFile } from "node:child_process";
import { existsSync, readlinkSync, statSync } from "node:fs";
import { basename, dirname, join, normalize } from "node:path";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";

import type { Command } from "commander";

import { isPlain } from "#shared/lib/paths.ts";
import { REDIS_FILES } from "#shared/lib/redis-files.ts";

import { backupPathFaults } from "./backup-path.ts";
import { NoAnswer } from "./client.ts";
import { brokenBucketKey, brokenEncryption, brokenEngineFiles, type EngineFiles } from "./engine-files.ts";
import { lackedByGuests, lackedByVolumes, type SystemFiles } from "./guest-needs.ts";
import { say } from "./terminal.ts";
import { foldersElsewhere, missingLines, type UnitRights, type UnitWishes } from "./unit-needs.ts";
import { rightsOf } from "./unit-rights.ts";

const MAIN = fileURLToPath(new URL("../main.ts", import.meta.url));
const UNIT = "muster.service";
const DROP_IN = `/etc/systemd/system/${UNIT}.d/local.conf`;
/** Where the service finds the secrets that systemd hands over: systemd.exec(5), `LoadCredential=`. */
const CREDENTIALS = `/run/credentials/${UNIT}`;
/** Of the part with the rights of root. */
const PRIVILEGED = "/run/muster-privileged.sock";
/** Settings that name a folder. */
const FOLDERS = [
  "data_dir",
  "persistent_path",
  "ephemeral_path",
  "bigstore_path",
  "instances_path",
  "exports_path",
  "shared_path",
];
/** Files of the data folder that may be links to there. */
const API_FILES = ["api-certificate.pem", "api-key.pem"];

/** Where balancers listen unless their policies say otherwise. */
const BALANCED_PORT = 80;

/** What the check looks at of the settings in force; anything may be missing or of another kind. */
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
  readonly systems?: readonly SystemFiles[];
  readonly volume_group?: string;
  readonly balancer_listen?: string;
  readonly ganeti?: { readonly users?: string };
  readonly database?: {
    readonly backup_path?: string;
    readonly backup_s3_key_file?: string;
    readonly backup_encryption_key_file?: string;
  };
}

/** `muster config check`: whether the agent would take its settings, and whether its service allows what they need. */
export function configCommands(program: Command): void {
  const config = program.command("config").description("check the settings of this host's agent");
  config
    .command("check")
    .description(
      "tell whether the agent can use its settings, and what its service has to be allowed for them",
    )
    .option("--config <file>", "the file to check; /etc/muster/muster.json when left out")
    .action(async (options: { config?: string }) => {
      const { settings, advice, dropIn } = await checkSettings(options.config);
      if (dropIn.length > 0) say(["[Service]", ...dropIn].join("\n"));
      if (advice.length > 0) throw new NoAnswer(advice.join("; "));
      const close = besideTheAgent(settings);
      if (close.length > 0)
        say(
          `${close.join(", ")} can do all that the agent can, as they run as its user (docs/SECURITY.md, "Databases run apart")`,
        );
      say("the settings can be used");
    });
}

/** What is left to do, and the lines that are to go into a drop-in. Rejects with NoAnswer that tells what is wrong with the settings. */
export async function checkSettings(file: string | undefined) {
  const settings = await settingsIn(file);
  const rights = await rightsOf(UNIT);
  const wishes = wishesOf(settings);
  const { backup_path: backups, backup_s3_key_file: keyFile } = settings.database ?? {};
  const advice = [
    ...(await brokenEngineFiles(settings.engines ?? [], CREDENTIALS)),
    ...(await brokenBucketKey(keyFile, CREDENTIALS)),
    ...(await brokenEncryption(settings.database?.backup_encryption_key_file, CREDENTIALS)),
    ...(backups === undefined || keyFile !== undefined
      ? []
      : await backupPathFaults(backups, String(settings["data_dir"]))),
    ...(await lackedByGuests(settings.systems ?? [], existsSync(PRIVILEGED))),
    ...(await lackedByVolumes(settings.volume_group, existsSync(PRIVILEGED))),
    ...(rights === null ? [] : adviceFor(wishes, rights)),
  ];
  return { settings, advice, dropIn: rights === null ? [] : missingLines(wishes, rights) };
}

/** Databases that cannot run apart. */
function besideTheAgent({ engines = [], data_dir }: Settings): readonly string[] {
  const hasSocket = existsSync(PRIVILEGED);
  const agent = ownerOf(String(data_dir));
  return engines
    .filter(({ managed }) => managed !== false)
    .filter(({ isolated, work_dir = "" }) => {
      return (
        !hasSocket || isolated === false || !isPlain(work_dir) || ![agent, null].includes(ownerOf(work_dir))
      );
    })
    .map(({ name = "" }) => name);
}

/** Null of what is not there, or not to be seen by whoever asks. */
function ownerOf(path: string): number | null {
  try {
    return statSync(path).uid;
  } catch {
    return null;
  }
}

/** What is left to do before the service can run with these settings. */
function adviceFor(wishes: UnitWishes, rights: UnitRights): readonly string[] {
  const advice: string[] = [];
  if (missingLines(wishes, rights).length > 0) {
    advice.push(
      `the service is not allowed what these settings need: add the lines above to ${DROP_IN}, then run systemctl daemon-reload`,
    );
  }
  const absent = foldersElsewhere(wishes, rights).filter(isAbsent);
  if (absent.length > 0) {
    advice.push(
      `a folder is missing: mount its disk, or run install -d -o muster -g muster -m 0700 ${absent.join(" ")}`,
    );
  }
  return advice;
}

/** The settings in force, as the agent itself reads them. Rejects with NoAnswer that tells what is wrong with them. */
export async function settingsIn(file: string | undefined): Promise<Settings> {
  const flags = file === undefined ? [] : ["--config", file];
  try {
    const { stdout } = await promisify(execFile)(process.execPath, [MAIN, ...flags, "--print-config"]);
    return JSON.parse(stdout) as Settings;
  } catch (error) {
    const { stderr } = error as { readonly stderr?: string };
    if (stderr === undefined || stderr === "") throw error;
    throw new NoAnswer(
      stderr
        .trim()
        .replaceAll(/^muster: /gm, "")
        .replaceAll("\n", "; "),
    );
  }
}

function wishesOf(settings: Settings): UnitWishes {
  const paths = [...FOLDERS.map((key) => settings[key]), settings.database?.backup_path];
  const engines = settings.engines ?? [];
  const started = engines.filter(({ managed }) => managed !== false);
  const listening = [
    ...(settings.api_listen ?? []),
    ...(settings.mesh_listen ?? []),
    ...started.map(({ listen }) => listen ?? ""),
  ];
  const files = [
    settings.ganeti?.users,
    settings.database?.backup_s3_key_file,
    settings.database?.backup_encryption_key_file,
    ...engines.flatMap((engine) => REDIS_FILES.map((key) => engine[key])),
    ...API_FILES.map((name) => linkIn(String(settings["data_dir"]), name)),
  ];
  const balances = settings.balancer_listen !== undefined;
  return {
    folders: [...paths, ...engines.map(({ work_dir }) => work_dir)]
      .filter((path) => typeof path === "string")
      .map(normalize),
    ports: [
      ...listening.flatMap((place) => {
        const port = /:(\d+)\/?$/.exec(place)?.[1];
        return port === undefined ? [] : [Number(port)];
      }),
      ...(balances ? [BALANCED_PORT] : []),
    ],
    credentials: files
      .filter((file) => typeof file === "string")
      .flatMap((file) => (dirname(file) === CREDENTIALS ? [basename(file)] : [])),
    startsPrograms: balances || started.length + (settings.systems ?? []).length > 0,
  };
}

/** Where a link leads; null for what is none, or is not to be seen by whoever asks. */
function linkIn(folder: string, name: string): string | null {
  try {
    return readlinkSync(join(folder, name));
  } catch {
    return null;
  }
}

/** Not of what is not to be seen by whoever asks. */
function isAbsent(path: string): boolean {
  try {
    return statSync(path, { throwIfNoEntry: false }) === undefined;
  } catch {
    return false;
  }
}
