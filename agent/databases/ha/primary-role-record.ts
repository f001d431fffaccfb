import type { Registry } from "#agent/ports/registry.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { Position } from "#shared/model/engine-status.ts";
import { primaryRoleOf, type Held, type PrimaryRole } from "#shared/databases/ha/desired-replication-role.ts";
import type { LocalStateStore } from "#agent/databases/local-state.ts";

const SUBMIT_MS = 5000;
/** The first rules level at which the registry records that a primary accepts writes. */
const REQUIRED_LEVEL = 3;

export type SetTerm = Pick<Held, "replicaset" | "term">;

interface Deps {
  readonly registry: Pick<Registry, "state" | "submit">;
  readonly self: MemberId;
  readonly localState: LocalStateStore;
}

/** Reads and updates the registry's record of one database's primary role. */
export class PrimaryRoleRecord {
  readonly #deps: Deps;
  #isAnnouncing = false;

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  get current(): PrimaryRole {
    const { registry, localState, self } = this.#deps;
    return primaryRoleOf(registry.state, localState.current.uuid, self);
  }

  /** Records that the replica set now has data, and the primary's maximum lease duration (null: the default). */
  async serve({ replicaset, term }: SetTerm, leaseMs: number | null, signal: AbortSignal): Promise<void> {
    const command = { type: "master.serve", replicaset, term, lease_ms: leaseMs } as const;
    const { result } = await this.#deps.registry.submit(command, this.#options(signal));
    if (!result.ok) throw new Error("this replica is no longer the primary");
  }

  /** Records that the primary accepts writes, so that clients are routed to it. Not awaited; the next call retries. */
  announceWritable({ replicaset, term }: SetTerm, signal: AbortSignal): void {
    const { registry } = this.#deps;
    const isKnown = registry.state.masters.get(replicaset)?.writer?.term === term;
    if (isKnown || this.#isAnnouncing || registry.state.level < REQUIRED_LEVEL) return;
    this.#isAnnouncing = true;
    void registry
      .submit({ type: "master.writes", replicaset, term }, this.#options(signal))
      .catch(() => {})
      .finally(() => {
        this.#isAnnouncing = false;
      });
  }

  /** Requests a switchover to `next`. Returns false if the registry record has changed. */
  async requestRelease(
    { replicaset, term, version }: Held,
    next: string,
    signal: AbortSignal,
  ): Promise<boolean> {
    const command = { type: "master.release", replicaset, term, next, version } as const;
    return (await this.#deps.registry.submit(command, this.#options(signal))).result.ok;
  }

  /** Records that the primary has stopped writes. If the record has changed, the next iteration handles it. */
  async confirmRelease(
    { replicaset, term }: SetTerm,
    position: Position | null,
    signal: AbortSignal,
  ): Promise<void> {
    const command = { type: "master.released", replicaset, term, position } as const;
    await this.#deps.registry.submit(command, this.#options(signal));
  }

  #options(signal: AbortSignal) {
    return { by: "agent", timeoutMs: SUBMIT_MS, signal };
  }
}
