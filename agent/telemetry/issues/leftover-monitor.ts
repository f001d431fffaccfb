import { Loop } from "#agent/lib/clock/loop.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { IssueObservation } from "#shared/issues/issue-tracking.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { summarizeLeftovers, type Leftover } from "#shared/model/leftovers.ts";

const CHECK_INTERVAL_MS = 5000;
const IDLE_SURVEY_MS = 3_600_000;
/** A survey asks every host and lists the store, so a large or slow cluster waits longer for the next one. */
const GAP = { perHostMs: 2000, perDuration: 50 };

interface Deps {
  readonly self: MemberId;
  readonly registry: Pick<Registry, "state" | "status">;
  readonly survey: () => Promise<readonly Leftover[]>;
  readonly clock: Clock;
  readonly log: Log;
}

/** Sums up the cluster's leftovers while this host leads, so that status need not ask for them. */
export class LeftoverMonitor implements Disposable {
  readonly #deps: Deps;
  readonly #loop: Loop;
  /** The registry's version at the last survey, and the monotonic times between which the next is due. */
  #last = { version: -1, earliestMs: 0, latestMs: 0 };
  issues: readonly IssueObservation[] = [];

  constructor(deps: Deps) {
    this.#deps = deps;
    this.#loop = new Loop(deps, () => this.#check(), {
      everyMs: CHECK_INTERVAL_MS,
      onError: (err) => deps.log.warn({ err }, "failed to list the leftovers"),
    });
  }

  start(): void {
    this.#loop.start();
  }

  [Symbol.dispose](): void {
    this.#loop[Symbol.dispose]();
  }

  async #check(): Promise<void> {
    const { registry, self, survey, clock } = this.#deps;
    const { members, topicVersions } = registry.state;
    if (registry.status().leader !== self) {
      [this.issues, this.#last] = [[], { ...this.#last, latestMs: 0 }];
      return;
    }
    // Leftovers come and go with jobs, deleted instances, and the replicas in the members' records.
    const version = Math.max(topicVersions.jobs, topicVersions.instances, topicVersions.members);
    const fromMs = clock.monotonicMs();
    if (fromMs < (version === this.#last.version ? this.#last.latestMs : this.#last.earliestMs)) return;
    const byKind = Map.groupBy(await survey(), ({ kind }) => kind);
    this.issues = [...byKind].map(([of, all]) => ({
      kind: "leftovers",
      of,
      why: summarizeLeftovers(of, all),
    }));
    const toMs = clock.monotonicMs();
    const gapMs = Math.max(members.size * GAP.perHostMs, (toMs - fromMs) * GAP.perDuration);
    this.#last = { version, earliestMs: toMs + gapMs, latestMs: toMs + IDLE_SURVEY_MS };
  }
}
