// oxlint-disable-next-line no-restricted-imports -- inspects installed programs
import { readdir, readFile } from "node:fs/promises";
import { join } from "node:path";

import { runTool } from "#agent/lib/run-tool.ts";
import {
  INSTALLATIONS_MAX,
  majorOfInstallation,
  reportedExtensions,
  type EngineInstallation,
} from "#shared/model/engine-installations.ts";
import { findInstallations, type Installation } from "./installations.ts";

const TOOL_MS_MAX = 10_000;

interface Build {
  readonly extensionDirectory: string;
  readonly icu: string | undefined;
}

/** By directory. Every upgrade of a package gives its programs another fingerprint. */
const builds = new Map<string, Build & Pick<Installation, "fingerprint">>();

/** What `describeInstallations` has last found. The agent calls that periodically. */
let latest: readonly EngineInstallation[] | null = null;

/** Returns the collation of a major version as status knows it, or null if it is not installed. */
export async function recentCollationOf(major: number): Promise<string | null> {
  const all = latest ?? (await describeInstallations().catch(() => []));
  return all.find((one) => majorOfInstallation(one) === major)?.collation ?? null;
}

/** Describes each installed major version, for placement. */
export async function describeInstallations(): Promise<readonly EngineInstallation[]> {
  const all = await findInstallations();
  const used = all.filter((one) => one === all.find(({ major }) => major === one.major));
  if (used.length === 0) return (latest = []);
  const libc = await outputOf("getconf", "GNU_LIBC_VERSION");
  latest = await Promise.all(
    used.slice(0, INSTALLATIONS_MAX).map(async (installation) => {
      const { extensionDirectory, icu } = await buildOf(installation);
      const parts = [libc || "no glibc", icu === undefined ? "no ICU" : `ICU ${icu}`, process.arch];
      return {
        version: installation.version,
        collation: parts.join(", "),
        ...reportedExtensions(await extensionsIn(extensionDirectory)),
      };
    }),
  );
  return latest;
}

/** @param major Null: the host's default. */
export async function hasExtension(major: number | null, name: string): Promise<boolean> {
  const installation = (await findInstallations()).find((one) => one.major === (major ?? one.major));
  if (installation === undefined) return false;
  const { extensionDirectory } = await buildOf(installation);
  return (await readdir(extensionDirectory).catch((): string[] => [])).includes(`${name}.control`);
}

async function buildOf({ directory, major, fingerprint }: Installation): Promise<Build> {
  const known = builds.get(directory);
  if (known?.fingerprint === fingerprint) return known;
  const shared =
    (await outputOf(join(directory, "pg_config"), "--sharedir")) || `/usr/share/postgresql/${major}`;
  const icu = /libicuuc\.so\.(\d+)/.exec(await outputOf("ldd", join(directory, "postgres")))?.[1];
  const build = { fingerprint, extensionDirectory: join(shared, "extension"), icu };
  builds.set(directory, build);
  return build;
}

/** Returns each extension's default version. */
async function extensionsIn(directory: string): Promise<ReadonlyMap<string, string>> {
  const versions = new Map<string, string>();
  for (const file of (await readdir(directory).catch((): string[] => [])).toSorted()) {
    // A name with two hyphens belongs to one version of an extension.
    const name = file.includes("--") ? undefined : /^(.{1,63})\.control$/.exec(file)?.[1];
    const text = name === undefined ? "" : await readFile(join(directory, file), "utf8").catch(() => "");
    const version = /^\s*default_version\s*=?\s*'?([^'\s]{1,64})/m.exec(text)?.[1];
    if (name !== undefined && version !== undefined) versions.set(name, version);
  }
  return versions;
}

/** Empty if the program is missing or refuses. Rejects on other failures, which must not pass for another collation. */
async function outputOf(program: string, argument: string): Promise<string> {
  try {
    return (await runTool([program, argument], { timeout: TOOL_MS_MAX })).stdout.trim();
  } catch (error) {
    const { code } = error as { readonly code?: unknown };
    if (code === "ENOENT" || typeof code === "number") return "";
    throw error;
  }
}
