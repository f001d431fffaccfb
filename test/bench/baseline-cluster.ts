import { fork, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import type { LoadRequest } from "#test/bench/load-generator.ts";

const SERVER = new URL("./bare-server.ts", import.meta.url).pathname;

/**
 * Three minimal processes (bare-server.ts) that serve one client at a time. Comparing agents with this baseline shows
 * the agents' overhead.
 */
export class BaselineCluster implements AsyncDisposable {
  readonly #root: string;
  readonly #children: ChildProcess[] = [];
  #port = 0;

  private constructor(root: string) {
    this.#root = root;
  }

  static async start(): Promise<BaselineCluster> {
    const cluster = new BaselineCluster(await mkdtemp(join(tmpdir(), "muster-bench-bare-")));
    const followers = [await cluster.#add("follower"), await cluster.#add("follower")];
    cluster.#port = await cluster.#add("leader", ...followers.map(String));
    return cluster;
  }

  writeRequest(body: LoadRequest["body"]): LoadRequest {
    return { url: `http://127.0.0.1:${this.#port}/`, http1: true, headers: [":method: PUT"], body };
  }

  /** Starts a server process and returns its port. */
  async #add(...args: readonly string[]): Promise<number> {
    const child = fork(SERVER, [join(this.#root, String(this.#children.length)), ...args]);
    this.#children.push(child);
    const [{ port }] = (await once(child, "message")) as [{ port: number }];
    return port;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const child of this.#children) {
      const ended = once(child, "exit");
      child.kill("SIGKILL");
      await ended;
    }
    await rm(this.#root, { recursive: true, force: true });
  }
}
