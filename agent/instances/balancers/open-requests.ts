import { Type } from "typebox";

import { defineRpc } from "#agent/lib/rpc.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Membership } from "#agent/ports/membership.ts";
import type { Transport } from "#agent/ports/mesh-transport.ts";
import type { Registry } from "#agent/ports/registry.ts";
import {
  backendOf,
  balancerHostsOf,
  directlyCalledHostOf,
  type Backend,
} from "#shared/scaling-groups/balancer-backends.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import type { GroupNode } from "#shared/registry/records/group-node.ts";

const POLL_EVERY_MS = 200;
const REQUEST_TIMEOUT_MS = 5000;
/** What was not asked for this long is dropped. */
const FORGET_MS = 5000;

const BUSY_BACKENDS = defineRpc("elastic.busy_backends", "bulk", {
  request: Type.Object({ cluster: Type.String() }),
  response: Type.Object({
    /** The host's last applied log index before it looked. */
    index: Type.Integer(),
    backends: Type.Array(Type.Object({ address: Type.String(), port: Type.Integer() })),
  }),
});

/** Returns the backends to which this host's load balancer of a cluster sends requests, or still has some. */
export type BusyBackends = (cluster: string) => Promise<readonly Backend[]>;

interface Deps {
  readonly transport: Pick<Transport, "self" | "request" | "onRequest">;
  readonly registry: Pick<Registry, "state">;
  readonly membership: Pick<Membership, "view">;
  readonly clock: Pick<Clock, "monotonicMs">;
}

/** A host's last response for one cluster, or for one node. */
interface Poll {
  index: number;
  busy: ReadonlySet<string>;
  dueMs: number;
  askedMs: number;
}

const keyOf = ({ address, port }: Backend): string => `${address} ${port}`;

/** Lets the leader, or a host that shuts down, ask all load balancers whether a leaving instance's requests have ended. */
export class OpenRequests {
  /** Set by this host's load balancers once they have started. */
  local: BusyBackends | null = null;
  readonly #deps: Deps;
  readonly #polls = new Map<string, Poll>();
  #sweptMs = 0;

  constructor(deps: Deps) {
    this.#deps = deps;
    BUSY_BACKENDS.handle(deps.transport, ({ cluster }) => this.#respond(cluster));
  }

  /** Returns whether a host that `isAsked` may still have requests for a node. Never waits. */
  hasRequests(cluster: ScalingGroup, node: GroupNode, isAsked = (_peer: MemberId) => true): boolean {
    const { registry, membership, clock } = this.#deps;
    const view = { registry: registry.state, membership };
    const nowMs = clock.monotonicMs();
    this.#forgetOld(nowMs);
    const backend = backendOf(view.registry, node);
    if (backend === null) return false;
    const hasFinished = ({ index, busy }: Poll): boolean =>
      index >= (node.leavingAt ?? 0) && !busy.has(keyOf(backend));
    const isPending = (peer: MemberId, subject = cluster.id): boolean => {
      const poll = this.#pollOf(peer, subject, nowMs);
      if (!hasFinished(poll) && nowMs >= poll.dueMs) this.#refresh(poll, peer, cluster.id);
      return !hasFinished(poll);
    };
    const pending = balancerHostsOf(view, cluster).filter((peer) => isPending(peer));
    if (pending.some(isAsked)) return true;
    // The container's host counts direct connections. Only a count from after all hosts have stopped opening them is final.
    const host = directlyCalledHostOf(view, cluster, node);
    return host !== null && isAsked(host) && isPending(host, node.id);
  }

  #pollOf(peer: MemberId, subject: string, nowMs: number): Poll {
    const key = `${peer} ${subject}`;
    const poll = this.#polls.get(key) ?? { index: -1, busy: new Set(), dueMs: nowMs, askedMs: nowMs };
    this.#polls.set(key, Object.assign(poll, { askedMs: nowMs }));
    return poll;
  }

  #refresh(poll: Poll, peer: MemberId, cluster: string): void {
    const { transport, clock } = this.#deps;
    poll.dueMs = Infinity;
    const response =
      peer === transport.self
        ? this.#respond(cluster)
        : BUSY_BACKENDS.call(transport, peer, { cluster }, { timeoutMs: REQUEST_TIMEOUT_MS });
    void response
      .then(({ index, backends }) => Object.assign(poll, { index, busy: new Set(backends.map(keyOf)) }))
      // A host that does not respond counts as busy, until it is known to be down or the drain's time is up.
      .catch(() => undefined)
      .finally(() => (poll.dueMs = clock.monotonicMs() + POLL_EVERY_MS));
  }

  async #respond(cluster: string) {
    const { index } = this.#deps.registry.state;
    return this.local === null ? { index: -1, backends: [] } : { index, backends: await this.local(cluster) };
  }

  #forgetOld(nowMs: number): void {
    if (nowMs - this.#sweptMs < FORGET_MS) return;
    this.#sweptMs = nowMs;
    for (const [key, { askedMs }] of this.#polls) if (nowMs - askedMs > FORGET_MS) this.#polls.delete(key);
  }
}
