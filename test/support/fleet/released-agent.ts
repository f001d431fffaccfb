import { copyFile, mkdir, mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import { createRequire } from "node:module";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { brotliDecompressSync } from "node:zlib";

/** The commit of each release, from which `Bundle.ofCommit` builds it. */
export const RELEASE_COMMITS = {
  "0.1.0": "847f2822",
  "0.2.0": "20a21057",
  "0.3.0": "663d9656",
  "0.4.0": "e1a27949",
  "0.5.0": "97e6f39b",
  "0.6.0": "82a79290",
} as const;

/** The release whose agents run beside this version during a rolling upgrade. */
export const PREVIOUS_VERSION = "0.6.0";

/** The previous release of the agent, unpacked into a temporary directory for rolling upgrade tests. */
export class ReleasedAgent implements AsyncDisposable {
  readonly dir: string;

  private constructor(dir: string) {
    this.dir = dir;
  }

  static async unpack(version: typeof PREVIOUS_VERSION = PREVIOUS_VERSION): Promise<ReleasedAgent> {
    const packed = new URL(`../../package/released/agent-${version}.json.br`, import.meta.url);
    const dir = await mkdtemp(join(tmpdir(), "muster-released-"));
    const text = brotliDecompressSync(await readFile(packed)).toString("utf8");
    const files = Object.entries(JSON.parse(text) as Record<string, string>);
    for (const [name, content] of files) {
      await mkdir(dirname(join(dir, name)), { recursive: true });
      await writeFile(join(dir, name), content);
    }
    await copyFile(levelAddonPath(), join(dir, "classic-level.node"));
    return new ReleasedAgent(dir);
  }

  /** Path of the agent's entry point. */
  get main(): string {
    return join(this.dir, "main.js");
  }

  /** Path of the `muster` CLI. */
  get cli(): string {
    return join(this.dir, "muster.js");
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await rm(this.dir, { recursive: true, force: true });
  }
}

/**
 * Returns the native LevelDB addon of the current checkout. If it is incompatible with a release, that release's agents
 * exit at startup.
 */
function levelAddonPath(): string {
  const level = createRequire(createRequire(import.meta.url).resolve("level")).resolve("classic-level");
  const builds = createRequire(level)("node-gyp-build") as { resolve(dir: string): string };
  return builds.resolve(dirname(level));
}
