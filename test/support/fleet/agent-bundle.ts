import { execFile } from "node:child_process";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";

const BUNDLER = new URL("../../../packaging/bundle.ts", import.meta.url).pathname;

/** The agent bundled as for release, in a temporary directory from which the sources cannot be resolved. */
export class Bundle implements AsyncDisposable {
  readonly dir: string;

  private constructor(dir: string) {
    this.dir = dir;
  }

  static async make(): Promise<Bundle> {
    const dir = await mkdtemp(join(tmpdir(), "muster-bundle-"));
    await promisify(execFile)(process.execPath, [BUNDLER, "--out", dir]);
    return new Bundle(dir);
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
