import { REFUSAL_NAMES_MAX } from "#shared/registry/limits.ts";
import type { Member } from "#shared/registry/records/member.ts";
import type { Candidate, Evaluation } from "./host-evaluation.ts";

/** How many of the instances to spread from are on each host, and in each zone. */
export interface Crowding {
  readonly byHost: Map<string, number>;
  readonly byZone: Map<string | null, number>;
}

/**
 * The hosts in the order in which they suit one shape of instance. A placement changes only the chosen host and its
 * zone, so the next instance of that shape costs two binary searches instead of a pass over all hosts.
 */
export class HostRanking {
  readonly #crowding: Crowding;
  /** The candidates of each zone, best first. The zones are ordered by their best. */
  readonly #zones: Candidate[][];
  readonly #rejected = new Map<string, Member[]>();
  readonly #violations = new Set<string>();
  #rejections: readonly string[] | undefined;
  /** The number of eligible hosts. */
  size = 0;

  constructor(evaluations: readonly Evaluation[], crowding: Crowding) {
    this.#crowding = crowding;
    const candidates = evaluations.filter((one) => this.#admit(one));
    this.#zones = [...Map.groupBy(candidates.sort(this.#compare), ({ zone }) => zone).values()];
  }

  get best(): Candidate | undefined {
    return this.#zones[0]?.[0];
  }

  /** Why the other hosts are not eligible. */
  get rejections(): readonly string[] {
    return (this.#rejections ??= [
      ...this.#violations,
      ...[...this.#rejected]
        .sort(([, [a]], [, [b]]) => (a?.uid ?? 0) - (b?.uid ?? 0))
        .map(([reason, hosts]) => {
          const names = hosts.slice(0, REFUSAL_NAMES_MAX).map(({ name }) => name);
          return `${formatNames(names, hosts.length)} ${hosts.length > 1 ? withPluralVerb(reason) : reason}`;
        }),
    ]);
  }

  /** Ranks the best host again, after its load and crowding have grown. */
  replaceBest(evaluation: Evaluation): void {
    const zone = this.#zones.shift() ?? [];
    zone.shift();
    this.size -= 1;
    if (this.#admit(evaluation)) insertSorted(zone, evaluation, this.#compare);
    if (zone.length > 0)
      insertSorted(this.#zones, zone, (a, b) => this.#compare(a[0] as Candidate, b[0] as Candidate));
  }

  readonly #compare = (a: Candidate, b: Candidate): number => {
    const { byZone, byHost } = this.#crowding;
    return (
      a.penalty - b.penalty ||
      (byZone.get(a.zone) ?? 0) - (byZone.get(b.zone) ?? 0) ||
      (byHost.get(a.host.peer) ?? 0) - (byHost.get(b.host.peer) ?? 0) ||
      a.fullness - b.fullness ||
      a.host.uid - b.host.uid
    );
  };

  /** Counts a candidate, or records a rejection. */
  #admit(evaluation: Evaluation): evaluation is Candidate {
    if ("fullness" in evaluation) {
      this.size += 1;
      return true;
    }
    this.#rejections = undefined;
    if ("violations" in evaluation) for (const one of evaluation.violations) this.#violations.add(one);
    else {
      const hosts = this.#rejected.get(evaluation.reason) ?? [];
      insertSorted(hosts, evaluation.host, (a, b) => a.uid - b.uid);
      this.#rejected.set(evaluation.reason, hosts);
    }
    return false;
  }
}

function insertSorted<T>(sorted: T[], item: T, compare: (a: T, b: T) => number): void {
  let [low, high] = [0, sorted.length];
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (compare(sorted[middle] as T, item) < 0) low = middle + 1;
    else high = middle;
  }
  sorted.splice(low, 0, item);
}

function withPluralVerb(phrase: string): string {
  return phrase
    .replace(/^is /, "are ")
    .replace(/^has /, "have ")
    .replace(/^does /, "do ");
}

/** Lists the first of `count` names. */
export function formatNames(names: readonly string[], count = names.length): string {
  const joined = names.slice(0, REFUSAL_NAMES_MAX).join(", ");
  return count > REFUSAL_NAMES_MAX ? `${joined} and ${count - REFUSAL_NAMES_MAX} more` : joined;
}
