import { durableAfter, type Durable, type ServerState } from "#shared/databases/proxy/replica-durability.ts";
import type { Server } from "#shared/databases/proxy/control-messages.ts";

import { RedisClient } from "./redis-client.ts";

/** Delays before querying a replica again when it lacks a write or the query failed, respectively. */
const POLL_MS = 5;
const RETRY_MS = 200;
const RESPONSE_MS_MAX = 5000;

interface Probe {
  readonly server: Server;
  client: RedisClient | null;
  durable: Durable | null;
  /** When the next query of a replica's on-disk offset may start; Infinity while one is running. */
  nextMs: number;
}

/** Queries the replicas of one primary process for the offset they have on disk. See replica-durability.ts. */
export class ReplicaProbes {
  #probes: readonly Probe[] = [];
  #wake = (): void => {};

  /** Sets the replicas to query, and closes the connections to all others. */
  use(servers: readonly Server[]): void {
    const former = new Map(this.#probes.map((probe) => [JSON.stringify(probe.server), probe]));
    this.#probes = servers.map(
      (server) => former.get(JSON.stringify(server)) ?? { server, client: null, durable: null, nextMs: 0 },
    );
    for (const probe of former.values()) if (!this.#probes.includes(probe)) disconnect(probe);
  }

  /** Whether every replica that Redis's WAIT can count has a usable append-only file. */
  areAllDurable({ syncs, replicas }: ServerState): boolean {
    return replicas <= this.#probes.length && this.#probes.every(({ durable }) => durable?.syncs === syncs);
  }

  /** Whether `needed` replicas have the primary's offset on disk in time. One call at a time. */
  async reach(primary: ServerState, needed: number, timeoutMs: number): Promise<boolean> {
    const untilMs = performance.now() + timeoutMs;
    for (;;) {
      const lacking = this.#probes.filter((probe) => !hasReached(probe, primary));
      if (this.#probes.length - lacking.length >= needed) return true;
      const nowMs = performance.now();
      if (nowMs >= untilMs) return false;
      for (const probe of lacking) if (probe.nextMs <= nowMs) void this.#query(probe, primary);
      const { promise, resolve } = Promise.withResolvers<void>();
      this.#wake = resolve;
      const timer = setTimeout(resolve, POLL_MS);
      await promise;
      clearTimeout(timer);
    }
  }

  async #query(probe: Probe, primary: ServerState): Promise<void> {
    probe.nextMs = Infinity;
    const deadline = setTimeout(() => disconnect(probe), RESPONSE_MS_MAX);
    try {
      const client = probe.client?.isOpen === true ? probe.client : new RedisClient(probe.server);
      probe.client = client;
      await client.ready;
      const replica = await client.readState("replication", "persistence");
      probe.durable = durableAfter(probe.durable, primary, replica);
      probe.nextMs = 0;
      if (hasReached(probe, primary)) this.#wake();
    } catch {
      // An unreachable replica does not count towards confirming a write. Its own agent reports why.
      disconnect(probe);
      probe.nextMs = performance.now() + RETRY_MS;
    }
    clearTimeout(deadline);
    if (!this.#probes.includes(probe)) disconnect(probe);
  }
}

function hasReached({ durable }: Probe, { syncs, offset }: ServerState): boolean {
  return durable?.syncs === syncs && durable.offset >= offset;
}

function disconnect(probe: Probe): void {
  probe.client?.destroy();
  probe.client = null;
}
