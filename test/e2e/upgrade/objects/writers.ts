import { expect, vi } from "vitest";

import { checkConsistency } from "#test/faults/netns/consistency-check.ts";
import { Load } from "#test/faults/netns/load-generator.ts";
import { RecordingWriter } from "#test/support/instances/recording-writer.ts";

import { connectToProxy, type DatabaseClient } from "./database-client.ts";
import { LONG, type OldCluster } from "./old-cluster.ts";

/** The `safe` databases of the tables, one of each engine, and the one that becomes `safe` after the raise. */
const DATABASES = ["ledger", "orders", "books", "cache"];
const PAUSE_MS = 500;

interface DatabaseWriter {
  readonly name: string;
  readonly client: DatabaseClient;
  readonly writer: RecordingWriter;
}

/** Clients that write to the registry through every agent, and to each engine through a proxy port. */
export class Writers implements AsyncDisposable {
  readonly #load: Load;
  readonly #databases: readonly DatabaseWriter[];

  private constructor(load: Load, databases: readonly DatabaseWriter[]) {
    this.#load = load;
    this.#databases = databases;
  }

  static async start(cluster: OldCluster): Promise<Writers> {
    const databases = DATABASES.map(async (name) => {
      const client = await connectToProxy(cluster, name);
      const writer = new RecordingWriter(name, [{ name, write: (key) => client.write(key, "x") }], PAUSE_MS);
      return { name, client, writer };
    });
    const load = new Load(cluster.hosts, { writers: 1, pauseMs: 4 * PAUSE_MS });
    load.start();
    return new Writers(load, await Promise.all(databases));
  }

  /** Waits until the registry and each database have acknowledged further writes. */
  async untilMore(): Promise<void> {
    await Promise.all([this.#load.untilMore(3), ...this.#databases.map(({ writer }) => writer.untilMore(3))]);
  }

  /** Stops writing, and asserts that every acknowledged write is there. */
  async expectNoLostWrites(): Promise<void> {
    await this.#stop();
    const { agents, surprises } = this.#load;
    const verdict = { ...(await checkConsistency(this.#load, agents)), surprises };
    expect(verdict).toEqual({ lost: [], doubled: [], untrue: [], different: [], surprises: [] });
    for (const { name, client, writer } of this.#databases)
      for (const key of writer.keys)
        expect(await vi.waitFor(() => client.read(key), LONG), `${name}: ${key}`).toBe("x");
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#stop();
    for (const { client } of this.#databases) await client[Symbol.asyncDispose]();
  }

  async #stop(): Promise<void> {
    await Promise.all([
      this.#load.stop(),
      ...this.#databases.map(({ writer }) => writer[Symbol.asyncDispose]()),
    ]);
  }
}
