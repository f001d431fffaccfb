import { copyFile, mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import { createRequire } from "node:module";
import { tmpdir } from "node:os";
import { basename, dirname, join } from "node:path";
import { brotliDecompressSync } from "node:zlib";

/** Versions that people run, and upgrade from. */
export type ReleasedVersion = "0.1.0" | "0.2.0" | "0.3.0";

/** The agent as it was released before, in a folder of its own: what a cluster still runs while it is upgraded host by host. */
export class Released implements AsyncDisposable {
  readonly dir: string;

  private constructor(dir: string) {
    this.dir = dir;
  }

  /** The oldest one has the most to learn, so it is the one for tests that name none. */
  static async unpack(version: ReleasedVersion = "0.1.0"): Promise<Released> {
    const packed = new URL(`../released/agent-${version}.json.br`, import.meta.url);
    const dir = await mkdtemp(join(tmpdir(), "muster-released-"));
    const text = brotliDecompressSync(await readFile(packed)).toString("utf8");
    const files = Object.entries(JSON.parse(text) as Record<string, string>);
    await Promise.all(files.map(([name, content]) => writeFile(join(dir, basename(name)), content)));
    await copyFile(addon(), join(dir, "classic-level.node"));
    return new Released(dir);
  }

  /** The program that is one agent. */
  get main(): string {
    return join(this.dir, "main.js");
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await rm(this.dir, { recursive: true, force: true });
  }
}

/** LevelDB for this machine, as today's sources load it. Should it ever not fit the released program, that one's agents end at their start. */
function addon(): string {
  const level = createRequire(createRequire(import.meta.url).resolve("level")).resolve("classic-level");
  const builds = createRequire(level)("node-gyp-build") as { resolve(dir: string): string };
  return builds.resolve(dirname(level));
}
