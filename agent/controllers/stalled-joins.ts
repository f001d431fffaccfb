import type { ClusterView, Controller } from "#agent/ports/controllers.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { ownsMemberSlot } from "#shared/registry/queries/members.ts";
import type { Member } from "#shared/registry/records/member.ts";

const JOIN_TIMEOUT_MS = 600_000;

interface Deps {
  readonly registry: Pick<Registry, "submit">;
  readonly log: Log;
}

/** A member's record, and the monotonic time, when this leader first saw it joining. */
interface ObservedJoin {
  readonly record: Member;
  readonly sinceMs: number;
}

/**
 * Removes members that stay `joining` for too long. A member that joined into an existing slot (a failed member's or
 * its own) is marked failed instead, which preserves the uid and registration for the next host in that slot.
 *
 * The timeout uses this leader's monotonic clock. `addedAt` is some leader's wall-clock time: clock skew could make
 * every join look stalled, or none for hours.
 */
export class StalledJoinController implements Controller {
  readonly isNeededToRaise = true;
  readonly #deps: Deps;
  readonly #self: MemberId;
  readonly #joiningMs: number;
  readonly #seen = new Map<MemberId, ObservedJoin>();
  #isAborting = false;

  constructor(deps: Deps, options: { readonly self: MemberId; readonly joiningMs?: number | undefined }) {
    this.#deps = deps;
    this.#self = options.self;
    this.#joiningMs = options.joiningMs ?? JOIN_TIMEOUT_MS;
  }

  /** Aborts one stalled join at a time. Later runs handle the rest. */
  run({ state, nowMs }: ClusterView): void {
    for (const [peer, { record }] of this.#seen)
      if (state.members.get(peer) !== record) this.#seen.delete(peer);
    for (const record of state.members.values()) {
      const { peer, status, failedAt } = record;
      if (status !== "joining" || peer === this.#self || failedAt !== null) continue;
      const seen = this.#seen.get(peer) ?? { record, sinceMs: nowMs };
      this.#seen.set(peer, seen);
      if (nowMs - seen.sinceMs >= this.#joiningMs && !this.#isAborting) this.#abortJoin(record);
    }
  }

  reset(): void {
    this.#seen.clear();
  }

  #abortJoin(record: Member): void {
    const { log, registry } = this.#deps;
    const { peer } = record;
    const keeps = ownsMemberSlot(record);
    this.#isAborting = true;
    log.info({ peer, keeps }, "aborting a stalled join");
    void registry
      .submit(keeps ? { type: "member.set_failed", peer, failed: true } : { type: "member.remove", peer }, {
        by: "agent",
      })
      .catch((error: unknown) => log.warn({ peer, err: error }, "failed to abort a stalled join"))
      .finally(() => {
        this.#isAborting = false;
      });
  }
}
