import { Value } from "typebox/value";

import { SplitMessage } from "#agent/cluster/bootstrap/protocol/split-brain-messages.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { ClusterIdentity } from "#agent/ports/cluster-stores.ts";
import type { Transport } from "#agent/ports/mesh-transport.ts";
import type { Split } from "#shared/cluster/bootstrap/split-brain.ts";
import { nameOf } from "#shared/registry/queries/members.ts";

const TOPIC = "split";
/** Maximum members notified per split-brain report; the next report continues with the others. */
const FANOUT_MAX = 16;
/** A split brain is considered over after this long without a report. Members that detect it report every 30 s. */
const EXPIRY_MS = 120_000;

interface Deps {
  readonly transport: Pick<Transport, "send" | "onMessage" | "connected">;
  readonly registry: Pick<Registry, "state">;
  readonly identity: () => ClusterIdentity | null;
  readonly clock: Clock;
  readonly log: Log;
}

/**
 * Tracks another live incarnation of this cluster (a split brain). A member that detects it notifies its own side,
 * because hosts that joined after the split are unknown to the other side and cannot detect it.
 */
export class SplitBrainTracker {
  readonly #deps: Deps;
  #known: { readonly split: Split; readonly own: ClusterIdentity; readonly reportedMs: number } | null = null;
  #nextPeerIndex = 0;
  /** True while this host is shutting down its side of a split; the other side must not do the same meanwhile. */
  isYielding = false;

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  /** Subscribes to split-brain reports from other members. Call once. */
  start(): void {
    this.#deps.transport.onMessage(TOPIC, (_from, body) => {
      if (!Value.Check(SplitMessage, body)) return;
      this.#record({ incarnation: body.incarnation, peer: body.peer, partedAt: body.parted_at });
    });
  }

  /** The current split brain. Null if none is known, or if the other side's member was replaced or removed here. */
  get current(): Split | null {
    const { clock, registry, identity } = this.#deps;
    const known = this.#known;
    const valid =
      known !== null &&
      known.own === identity() &&
      registry.state.members.has(known.split.peer) &&
      clock.monotonicMs() - known.reportedMs < EXPIRY_MS;
    return valid ? known.split : null;
  }

  /** Records a split brain that this host detected directly, and notifies other members. */
  report(split: Split): void {
    this.#record(split);
    if (this.current === null) return;
    const { transport } = this.#deps;
    const connected = transport.connected();
    const from = connected.length === 0 ? 0 : this.#nextPeerIndex % connected.length;
    this.#nextPeerIndex = from + FANOUT_MAX;
    for (const peer of [...connected.slice(from), ...connected.slice(0, from)].slice(0, FANOUT_MAX)) {
      transport.send(peer, "control", TOPIC, toSplitMessage(split));
    }
  }

  #record(split: Split): void {
    const { clock, registry, identity, log } = this.#deps;
    const own = identity();
    const { incarnation, peer } = split;
    if (own === null || !registry.state.members.has(peer)) return;
    const before = this.current;
    this.#known = { split, own, reportedMs: clock.monotonicMs() };
    if (before?.incarnation === incarnation) return;
    log.error(
      { own: own.incarnation, incarnation, peer, host: nameOf(registry.state, peer) },
      "the cluster is split into two live incarnations; run `muster cluster yield` on the side to discard",
    );
  }
}

export function toSplitMessage({ incarnation, peer, partedAt }: Split): SplitMessage {
  return { v: 1, incarnation, peer, parted_at: partedAt };
}
