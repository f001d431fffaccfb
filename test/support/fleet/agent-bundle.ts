import { execFile } from "node:child_process";
import { chmod, cp, mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";

const ROOT = join(import.meta.dirname, "../../..");
const BUNDLER = "packaging/bundle.ts";
const run = promisify(execFile);

/** The agent bundled as for release, in a temporary directory from which the sources cannot be resolved. */
export class Bundle implements AsyncDisposable {
  readonly dir: string;

  private constructor(dir: string) {
    this.dir = dir;
  }

  /** Bundles the source tree in `root`, by default this one. */
  static async make(root = ROOT, ...flags: readonly string[]): Promise<Bundle> {
    const dir = await mkdtemp(join(tmpdir(), "muster-bundle-"));
    await run(process.execPath, [BUNDLER, "--out", dir, ...flags], { cwd: root });
    return new Bundle(dir);
  }

  /** Bundles this checkout with another entry point for the agent. */
  static withMain(main: string): Promise<Bundle> {
    return Bundle.make(ROOT, "--main", main);
  }

  /** Copies this checkout's bundle, which is rebuilt only if the sources have changed. */
  static async current(): Promise<Bundle> {
    await run(process.execPath, ["packaging/refresh-bundle.ts"], { cwd: ROOT });
    const dir = await mkdtemp(join(tmpdir(), "muster-bundle-"));
    await cp(join(ROOT, "build"), dir, { recursive: true });
    await chmod(dir, 0o755); // Some tests run agents as another user.
    return new Bundle(dir);
  }

  /** Bundles a commit of this repository, with its own dependencies and bundler. */
  static async ofCommit(commit: string): Promise<Bundle> {
    const dir = await mkdtemp(join(tmpdir(), "muster-commit-"));
    try {
      const [archive, sources] = [join(dir, "all.tar"), join(dir, "sources")];
      await run("git", ["archive", "--prefix", "sources/", "--output", archive, commit], { cwd: ROOT });
      await run("tar", ["-xf", archive, "-C", dir]);
      await run("npm", ["ci", "--ignore-scripts"], { cwd: sources });
      return await Bundle.make(sources);
    } finally {
      await rm(dir, { recursive: true, force: true });
    }
  }

  /** Path of the agent's entry point. */
  get main(): string {
    return join(this.dir, "main.js");
  }

  /** Directory for `NODE_COMPILE_CACHE`, which the systemd unit sets. */
  get compiled(): string {
    return join(this.dir, "compiled");
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await rm(this.dir, { recursive: true, force: true, maxRetries: 3 });
  }
}
