// oxlint-disable-next-line no-restricted-imports -- inspects installed programs
import { readdir, realpath, stat } from "node:fs/promises";
import { dirname, join } from "node:path";

import { firstProgram } from "#agent/host/programs/find-program.ts";
import { runTool } from "#agent/lib/run-tool.ts";
import { majorOf } from "#shared/databases/engines/postgres/logic.ts";

/** Debian installs each major version in a directory of its own here, and none of them in PATH. */
const DEBIAN_ROOT = "/usr/lib/postgresql";
/** The oldest major version that muster supports. */
const MAJOR_MIN = 15;
const VERSION_MS_MAX = 10_000;

export interface Installation {
  /** The directory of `postgres`, `initdb` and the other programs. */
  readonly directory: string;
  readonly version: string;
  readonly major: number;
  /** Changes when the program is replaced. */
  readonly fingerprint: string;
}

/** The version of each program that was asked, until the file is replaced. */
const versions = new Map<string, { readonly fingerprint: string; readonly version: string | null }>();

export function parseVersion(text: string): string | null {
  return /^postgres \(PostgreSQL\) (\d+\S*)/.exec(text)?.[1] ?? null;
}

/** Returns the installed versions, the default first: the one in PATH, or else the newest. */
export async function findInstallations(): Promise<readonly Installation[]> {
  const inPath = await firstProgram(["postgres"]);
  const majors = (await readdir(DEBIAN_ROOT).catch(() => [])).toSorted((a, b) => Number(b) - Number(a));
  const programs = [
    ...(inPath === null ? [] : [inPath.path]),
    ...majors.map((major) => join(DEBIAN_ROOT, major, "bin", "postgres")),
  ];
  const found = await Promise.all(programs.map((program) => inspect(program).catch(() => null)));
  return found.flatMap((one) => (one !== null && one.major >= MAJOR_MIN ? [one] : []));
}

/** Returns the installation of a major version, or the default one. Rejects if there is none. */
export async function installationOf(major: number | null): Promise<Installation> {
  const found = (await findInstallations()).find((one) => one.major === (major ?? one.major));
  if (found !== undefined) return found;
  throw new Error(
    major === null
      ? "PostgreSQL is not installed on this host; install the package postgresql"
      : `the data needs PostgreSQL ${major}, which is not installed on this host; install the package postgresql-${major}`,
  );
}

async function inspect(link: string): Promise<Installation | null> {
  const program = await realpath(link);
  const { dev, ino, size, mtimeMs } = await stat(program);
  const fingerprint = [dev, ino, size, mtimeMs].join();
  if (versions.get(program)?.fingerprint !== fingerprint) {
    const { stdout } = await runTool([program, "--version"], { timeout: VERSION_MS_MAX });
    versions.set(program, { fingerprint, version: parseVersion(stdout) });
  }
  const version = versions.get(program)?.version ?? null;
  return version === null
    ? null
    : { directory: dirname(program), version, major: majorOf(version), fingerprint };
}
