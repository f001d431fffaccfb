import { randomUUID } from "node:crypto";

import { Loop } from "#agent/lib/clock/loop.ts";
import { ANY_PORT, SignedDatagrams } from "#agent/lib/signed-datagrams.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { DatagramKey } from "#agent/ports/database-logins.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Membership } from "#agent/ports/membership.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { watchedNodeOf } from "#shared/databases/ha/failsafe-delegation.ts";
import type { WatchedNode } from "#shared/databases/ha/failsafe-renewer.ts";
import type { PrimaryQuery } from "#shared/databases/proxy/control-messages.ts";
import { observedSets } from "#shared/issues/database-observations.ts";
import { isRegistryStale, type LeasedPrimary } from "#shared/issues/rule-types.ts";

const POLL_INTERVAL_MS = 1000;
const QUERIES = 3;
const REPLY_MS = 200;

interface Deps {
  readonly registry: Pick<Registry, "state" | "status">;
  readonly membership: Pick<Membership, "view">;
  readonly clock: Clock;
  readonly log: Log;
  readonly datagramKey: Pick<DatagramKey, "current">;
  /** Returns the nodes of a replica set whose ports this host can connect to. */
  readonly probePorts: (replicaset: string) => Promise<readonly string[]>;
}

/** Without a quorum, finds the primaries whose agents are silent, by asking their watchdogs as a proxy does. */
export class LeasedPrimaries implements Disposable {
  /** By replica set. */
  current: ReadonlyMap<string, LeasedPrimary> = new Map();
  readonly #deps: Deps;
  readonly #loop: Loop;

  constructor(deps: Deps) {
    this.#deps = deps;
    this.#loop = new Loop(deps, async (signal) => void (this.current = await this.#find(signal)), {
      everyMs: POLL_INTERVAL_MS,
      onError: (err) => deps.log.warn({ err }, "failed to look for database primaries"),
    });
  }

  start(): void {
    this.#loop.start();
  }

  [Symbol.dispose](): void {
    this.#loop[Symbol.dispose]();
  }

  async #find(signal: AbortSignal): Promise<Map<string, LeasedPrimary>> {
    const { registry, membership, probePorts } = this.#deps;
    const status = registry.status();
    if (status.quorum && !isRegistryStale(status)) return new Map();
    const sets = observedSets({ registry: registry.state, membership });
    const silent = sets.flatMap(({ set, replicas }) =>
      replicas
        .filter(({ peer }) => membership.view(peer).liveness !== "alive")
        .map(({ node, peer }) => ({
          replicaset: set.uuid,
          ...watchedNodeOf(registry.state, node.uuid, peer),
        })),
    );
    const holders = await this.#leaseHoldersAmong(silent, signal);
    const found = silent
      .filter(({ node }) => holders.has(node))
      .map(
        async ({ replicaset, node }) =>
          [replicaset, { node, reached: await probePorts(replicaset) }] as const,
      );
    return new Map(await Promise.all(found));
  }

  async #leaseHoldersAmong(nodes: readonly WatchedNode[], signal: AbortSignal): Promise<Set<string>> {
    const { clock, datagramKey } = this.#deps;
    const [holders, nonce] = [new Set<string>(), randomUUID()];
    if (nodes.length === 0) return holders;
    const datagrams = new SignedDatagrams<PrimaryQuery>({
      onMessage: (reply) => {
        if (reply.type === "located" && reply.nonce === nonce) holders.add(reply.node);
      },
    });
    datagrams.configure(ANY_PORT, datagramKey.current());
    try {
      for (let attempt = 0; attempt < QUERIES; attempt += 1) {
        for (const { node, addresses } of nodes.filter((one) => !holders.has(one.node)))
          for (const address of addresses) datagrams.send({ type: "locate", node, nonce }, address);
        await clock.sleep(REPLY_MS, signal);
      }
    } finally {
      datagrams.configure([], null);
    }
    return holders;
  }
}
