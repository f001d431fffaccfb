import type { Queries } from "./ports.ts";
import type { Expectation } from "#shared/registry/command-envelope.ts";
import { versionOf } from "#shared/registry/record-versions.ts";

const CLUSTER_ID_CHARS = 8;

/**
 * Qualifies log indexes for ETags and event ids as `CLUSTER-INCARNATION-INDEX`, the same on all agents. A bare index is
 * ambiguous: a new cluster starts a new log history, and so does a recovery, which may lose the latest entries.
 */
export class IndexStamps {
  readonly #queries: Pick<Queries, "registry">;
  readonly #incarnation: () => number | null;

  constructor(deps: {
    readonly queries: Pick<Queries, "registry">;
    readonly incarnation: () => number | null;
  }) {
    this.#queries = deps.queries;
    this.#incarnation = deps.incarnation;
  }

  /** Formats `CLUSTER-INCARNATION-INDEX` in printable ASCII without quotes; null while the cluster is unknown. */
  stamp(index: number): string | null {
    const name = this.#name();
    return name === null ? null : `${name}-${index}`;
  }

  /** The log index in `CLUSTER-INCARNATION-INDEX[.suffix]`; null if malformed or cluster or incarnation differ. */
  indexOf(stamp: string): number | null {
    const name = this.#name();
    if (name === null || !stamp.startsWith(`${name}-`)) return null;
    const [, digits] = /^(\d{1,15})(?:\.\w+)?$/.exec(stamp.slice(name.length + 1)) ?? [];
    return digits === undefined ? null : Number(digits);
  }

  /** Returns whether the expected version is certainly outdated: this agent can only lag, and versions only grow. */
  isOutdated({ topic, id, version }: Expectation): boolean {
    return versionOf(this.#queries.registry, topic, id) > version;
  }

  #name(): string | null {
    const { cluster } = this.#queries.registry;
    const incarnation = this.#incarnation();
    if (cluster === null || incarnation === null) return null;
    return `${encodeURIComponent(cluster.id.slice(0, CLUSTER_ID_CHARS))}-${incarnation}`;
  }
}
