import { fork, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import type { LoadRequest } from "#test/bench/load-generator.ts";

const SERVER = new URL("./minimal-server.ts", import.meta.url).pathname;
const AUTHORIZATION = "Basic YmVuY2g6YmVuY2g=";

/** Three processes of minimal-server.ts. Comparing agents with them shows what muster adds to the cost of Node.js. */
export class MinimalCluster implements AsyncDisposable {
  readonly #root: string;
  readonly #children: ChildProcess[] = [];
  #port = 0;

  private constructor(root: string) {
    this.#root = root;
  }

  static async start(): Promise<MinimalCluster> {
    const cluster = new MinimalCluster(await mkdtemp(join(tmpdir(), "muster-bench-minimal-")));
    const followers = [await cluster.#add("follower"), await cluster.#add("follower")];
    cluster.#port = await cluster.#add("leader", AUTHORIZATION, ...followers.map(String));
    return cluster;
  }

  /** Process ids, the leader's first. */
  get pids(): readonly number[] {
    return this.#children.map(({ pid }) => pid ?? Number.NaN).toReversed();
  }

  writeRequest(body: LoadRequest["body"]): LoadRequest {
    const headers = [":method: PUT", `authorization: ${AUTHORIZATION}`, "content-type: application/json"];
    return { url: `http://127.0.0.1:${this.#port}/record`, http1: true, headers, body };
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
