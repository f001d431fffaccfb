import type { ClusterView, Controller } from "#agent/ports/controllers.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Membership } from "#agent/ports/membership.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { SETTINGS_DEFAULT } from "#shared/registry/records/cluster.ts";
import type { Member } from "#shared/registry/records/member.ts";
import { FailureDetector } from "./failure-detector.ts";

/** How long a failed member must be alive before its mark is cleared, so a flapping one stays failed. */
const RECOVERY_MS = 5000;
/** The same for the members that a cluster's recovery has marked, which seem alive until its only host gives up on them. */
const LEFT_BEHIND_MS = 60_000;
/** Cap on the time added to a member's outage or recovery per run. A longer gap means the leader stalled. */
const STEP_MS_MAX = 1000;
/** Limit on concurrent commits of `failed` marks, since a whole site can go down at once. */
const MARKS_MAX = 16;

interface Deps {
  readonly registry: Pick<Registry, "submit" | "status">;
  readonly membership: Pick<Membership, "self">;
  readonly log: Log;
}

/**
 * Marks members `failed` after a prolonged outage and clears the mark when they return. Repair relies on the mark
 * because it is committed, whereas liveness is local to each agent.
 *
 * Time counts only while this leader has quorum and is sure that the member is down. A new leader starts from zero.
 */
export class FailedMemberController implements Controller {
  readonly isNeededToRaise = true;
  readonly #deps: Deps;
  readonly #detector: FailureDetector;
  readonly #absentMs = new Map<MemberId, number>();
  readonly #recoveredMs = new Map<MemberId, number>();
  readonly #marking = new Set<MemberId>();
  #lastRunMs: number | null = null;

  constructor(deps: Deps) {
    this.#deps = deps;
    this.#detector = new FailureDetector(deps);
  }

  run(view: ClusterView): void {
    const { state, nowMs, alive } = view;
    const elapsedMs = this.#lastRunMs === null ? 0 : Math.min(nowMs - this.#lastRunMs, STEP_MS_MAX);
    this.#lastRunMs = nowMs;
    this.#detector.observe(view);
    if (!this.#deps.registry.status().quorum) return;
    const { failedAfterMs } = state.cluster?.settings ?? SETTINGS_DEFAULT;
    for (const durations of [this.#absentMs, this.#recoveredMs]) {
      for (const peer of durations.keys()) if (!state.members.has(peer)) durations.delete(peer);
    }
    for (const member of state.members.values()) {
      if (member.status !== "active") continue;
      const isAlive = alive.has(member.peer);
      const downMs = this.#detector.isDown(member.peer) ? elapsedMs : 0;
      const absent = accumulateDuration(this.#absentMs, member.peer, !isAlive, downMs);
      const isBack = isAlive && member.failedAt !== null;
      const back = accumulateDuration(this.#recoveredMs, member.peer, isBack, elapsedMs);
      if (member.failedAt === null && absent >= failedAfterMs) this.#mark(member, true);
      if (member.failedAt === null) continue;
      const isLeftBehind = member.failedAt <= (state.cluster?.recoveredAt ?? -Infinity);
      if (back >= (isLeftBehind ? LEFT_BEHIND_MS : RECOVERY_MS)) this.#mark(member, false);
    }
  }

  reset(): void {
    this.#detector.reset();
    this.#absentMs.clear();
    this.#recoveredMs.clear();
    this.#lastRunMs = null;
  }

  #mark({ peer, name }: Member, failed: boolean): void {
    const { log, registry } = this.#deps;
    if (this.#marking.has(peer) || this.#marking.size >= MARKS_MAX) return;
    this.#marking.add(peer);
    log.warn(
      { peer, member: name, failed },
      failed ? "marking member as failed" : "failed member has recovered",
    );
    void registry
      .submit({ type: "member.set_failed", peer, failed }, { by: "agent" })
      .catch((error: unknown) =>
        log.warn({ peer, failed, err: error }, "could not commit the member's failure status"),
      )
      .finally(() => this.#marking.delete(peer));
  }
}

/** Returns how long the condition has held for the peer without interruption, adding `elapsedMs`. */
function accumulateDuration(
  durations: Map<MemberId, number>,
  peer: MemberId,
  holds: boolean,
  elapsedMs: number,
): number {
  if (!holds) {
    durations.delete(peer);
    return 0;
  }
  const before = durations.get(peer);
  const held = before === undefined ? 0 : before + elapsedMs;
  durations.set(peer, held);
  return held;
}
