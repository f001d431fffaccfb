import { Type } from "typebox";

import { membershipQuery, queryMembership } from "./membership-query-client.ts";
import { yieldToIncarnation, type YieldDeps, type HostYieldResult } from "./stop-and-back-up.ts";
import { toSplitMessage, type SplitBrainTracker } from "./split-brain-tracker.ts";
import { YieldResponse, SplitMessage } from "#agent/cluster/bootstrap/protocol/split-brain-messages.ts";
import { defineRpc, badRequest } from "#agent/lib/rpc.ts";
import type { Bootstrap, YieldResult } from "#agent/ports/bootstrap.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { JoinTransport, Transport } from "#agent/ports/mesh-transport.ts";
import type { Split } from "#shared/cluster/bootstrap/split-brain.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { membersByUid, nameOf } from "#shared/registry/queries/members.ts";

const YIELD = defineRpc("split.yield", "control", {
  request: SplitMessage,
  response: Type.Union([YieldResponse, Type.Null()]),
  onBadRequest: badRequest("", "is not a valid yield request"),
  onBadResponse: () => null,
});

/** Time allowed for a host to write its backup before leaving the cluster. */
const YIELD_TIMEOUT_MS = 15_000;
/**
 * Delay that lets the response be sent before this host leaves the mesh. Also the retry interval for persisting the
 * removal.
 */
const LEAVE_DELAY_MS = 400;

export interface ClusterYieldDeps extends YieldDeps {
  readonly self: MemberId;
  readonly transport: Pick<Transport, "request" | "onRequest"> & Pick<JoinTransport, "openJoin">;
  readonly registry: Pick<Registry, "state">;
  readonly bootstrap: Pick<Bootstrap, "state"> & { removed(reason: string): Promise<void> };
  readonly split: Pick<SplitBrainTracker, "current" | "isYielding">;
  readonly clock: Clock;
}

/** Resolves a split brain at an operator's request by shutting down this side of the cluster on all its hosts. */
export class ClusterYield implements AsyncDisposable {
  readonly #deps: ClusterYieldDeps;
  readonly #stop = new AbortController();
  #leaving: Promise<void> | null = null;

  constructor(deps: ClusterYieldDeps) {
    this.#deps = deps;
  }

  /** Registers the handler for `split.yield` requests from other members. Call once. */
  start(): void {
    YIELD.handle(this.#deps.transport, async ({ incarnation, peer, parted_at: partedAt }) => {
      const result = await this.#yieldLocally({ incarnation, peer, partedAt });
      this.#leave(result);
      return { backup: result.backup, only_here: result.onlyHere };
    });
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#stop.abort();
    await this.#leaving;
  }

  /** Shuts down this side of a split brain (`Departure.yieldIncarnation`). Resolves before this host is `idle`. */
  async yield(): Promise<YieldResult> {
    const { registry, split, self } = this.#deps;
    if (split.isYielding) throw refused("this side is already yielding");
    split.isYielding = true;
    try {
      const other = split.current;
      if (other === null) throw refused("this agent does not detect a split brain");
      await this.#requireAlive(other);
      const members = membersByUid(registry.state).filter(({ peer }) => peer !== self && peer !== other.peer);
      const name = nameOf(registry.state, self);
      // Stop and back up this host first, so that a local failure leaves all other members untouched.
      const result = await this.#yieldLocally(other);
      const hosts = [{ host: name, backup: result.backup, onlyHere: result.onlyHere }];
      const notReached: string[] = [];
      const yieldMember = async ({ peer, name: host, failedAt }: (typeof members)[number]): Promise<void> => {
        const response = await this.#requestYield(peer, other);
        if (response !== null) hosts.push({ host, backup: response.backup, onlyHere: response.only_here });
        // Do not report a failed member as unreached: it may belong to the other side of the split.
        else if (failedAt === null) notReached.push(host);
      };
      await Promise.all(members.map(yieldMember));
      this.#leave(result);
      return { to: other.incarnation, hosts, notReached };
    } finally {
      split.isYielding = false;
    }
  }

  /** Verifies that the other side of the split is live, so that both sides never shut down in favor of each other. */
  async #requireAlive({ peer, incarnation }: Split): Promise<void> {
    const { registry, participation } = this.#deps;
    const own = participation.identity;
    const meshAddrs = registry.state.members.get(peer)?.mesh_addrs ?? [];
    if (own === null) throw new AppError("not_in_cluster", {});
    const query = membershipQuery(own);
    const reply = await queryMembership(this.#deps, { peer, meshAddrs }, query, this.#stop.signal);
    const where = `${nameOf(registry.state, peer)} of incarnation ${incarnation}`;
    if (reply?.cluster_id !== own.clusterId || reply.incarnation !== incarnation) {
      throw refused(`${where} is not responding; make sure that it is running, then try again`);
    }
    if (!reply.lives)
      throw refused(
        `${where} has no leader or is also giving up its side; run \`muster status\` on that host first`,
      );
  }

  async #requestYield(peer: MemberId, other: Split): Promise<YieldResponse | null> {
    const { transport, log } = this.#deps;
    try {
      const options = { timeoutMs: YIELD_TIMEOUT_MS, signal: this.#stop.signal };
      return await YIELD.call(transport, peer, toSplitMessage(other), options);
    } catch (error) {
      log.warn({ peer, err: error }, "failed to request that a member yield");
    }
    return null;
  }

  #yieldLocally(other: Split): Promise<HostYieldResult> {
    const { bootstrap } = this.#deps;
    if (bootstrap.state.name !== "completed" || this.#leaving !== null)
      throw new AppError("not_in_cluster", {});
    return yieldToIncarnation(this.#deps, other);
  }

  #leave({ reason }: HostYieldResult): void {
    this.#leaving ??= this.#persistRemoval(reason);
  }

  /** Persists this host's removal, retrying on failure. Never rejects. */
  async #persistRemoval(reason: string): Promise<void> {
    const { bootstrap, clock, log } = this.#deps;
    const { signal } = this.#stop;
    while (bootstrap.state.name === "completed" && !signal.aborted) {
      await clock.sleep(LEAVE_DELAY_MS, signal).catch(() => undefined);
      if (signal.aborted) return;
      try {
        await bootstrap.removed(reason);
      } catch (error) {
        log.error({ err: error }, "this host yielded but failed to persist its removal; retrying");
      }
    }
  }
}

function refused(reason: string): AppError {
  return new AppError("change_refused", { what: "give up this side of a split brain", reason });
}
