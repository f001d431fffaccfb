import { validityOfChain } from "#agent/lib/pem-certificates.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Issues } from "#agent/ports/issues-and-diagnostics.ts";
import type { Membership } from "#agent/ports/membership.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { Issue } from "#shared/contract/issues-and-diagnostics.ts";
import type { IssueContext } from "#shared/issues/rule-types.ts";
import { issuesOf, withRecentOutages, type RecentOutages } from "#shared/issues/evaluate-rules.ts";
import type { MemberId } from "#shared/lib/ids.ts";

/** How long issues keep their start times between listings. After that, an issue may have ended and recurred. */
const PREVIOUS_LIST_TTL_MS = 300_000;

interface Deps {
  readonly self: MemberId;
  readonly registry: Pick<Registry, "state" | "status">;
  readonly membership: Pick<Membership, "view">;
  readonly clock: Pick<Clock, "now" | "monotonicMs">;
  readonly split: () => IssueContext["split"];
  readonly tooOld?: () => IssueContext["tooOld"];
  readonly leased?: () => IssueContext["leased"];
  readonly secretExpiry?: IssueContext["secretExpiry"];
  readonly openLogins?: IssueContext["openLogins"];
  /** Refreshes this host's own issues without waiting for the next poll. */
  readonly refresh?: () => void;
}

/** Lists the cluster's issues by evaluating the rules in shared/issues, on request only. */
export class IssueList implements Issues {
  readonly #deps: Deps;
  readonly #startedMs: number;
  readonly #recent: RecentOutages = new Map();
  #last: readonly Issue[] = [];
  /** Monotonic time at which the cluster's issues were last listed. */
  #lastMs = 0;

  constructor(deps: Deps) {
    this.#deps = deps;
    this.#startedMs = deps.clock.monotonicMs();
  }

  list(): readonly Issue[] {
    const { self, registry, membership, clock, split, tooOld, leased, refresh, secretExpiry, openLogins } =
      this.#deps;
    refresh?.();
    if (clock.monotonicMs() - this.#lastMs > PREVIOUS_LIST_TTL_MS) this.#last = [];
    this.#lastMs = clock.monotonicMs();
    const known = { self, membership, registry: registry.state, consensus: registry.status() };
    const uptimeMs = this.#lastMs - this.#startedMs;
    const issues = issuesOf(
      {
        ...known,
        uptimeMs,
        now: clock.now(),
        split: split(),
        tooOld: tooOld?.(),
        leased: leased?.(),
        secretExpiry,
        openLogins,
        validityOf: validityOfChain,
      },
      this.#last,
    );
    this.#last = withRecentOutages(issues, this.#recent, this.#lastMs);
    return this.#last;
  }
}
