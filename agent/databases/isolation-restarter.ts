import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { Loop } from "#agent/lib/clock/loop.ts";
import type { EngineStatus } from "#shared/model/engine-status.ts";
import { appliedSetOf } from "#shared/registry/queries/database-config.ts";
import { nextToIsolate } from "#shared/databases/isolation-order.ts";
import { nodeLocationsOf } from "#shared/databases/ha/set-replicas.ts";

const CHECK_INTERVAL_MS = 2000;
/** Check interval when no database process needs a restart in isolation before the agent's next start. */
const IDLE_MS = 3_600_000;

const STANDALONE_WARNING =
  "the database runs as the agent's user until it restarts, so an intruder could read the agent's files; stop its process when a brief outage is acceptable, and the agent restarts it as a separate user";

interface Deps {
  readonly registry: Pick<Registry, "state">;
  readonly clock: Clock;
  readonly log: Log;
  /** Returns a node's status from its host's agent, or null if the agent does not respond. */
  readonly statusOf: (uuid: string) => Promise<EngineStatus | null>;
  /** Whether the process runs as the agent's user although it could be isolated. */
  readonly needsIsolation: () => boolean;
  readonly whyNotIsolated: () => string | null;
  readonly restart: () => Promise<void>;
  readonly switchOver: (reason: string, signal: AbortSignal) => Promise<unknown>;
}

/**
 * A database that was started without the root helper runs as the agent's user and can read its files. This restarts
 * such replicas in isolation, one at a time. A database without replicas runs until the operator stops it.
 */
export class IsolationRestarter implements AsyncDisposable {
  readonly #deps: Deps;
  readonly #uuid: string;
  readonly #loop: Loop;
  #isAlone = false;
  #isRestarting = false;

  constructor(deps: Deps, { uuid }: { readonly uuid: string }) {
    this.#deps = deps;
    this.#uuid = uuid;
    this.#loop = new Loop(deps, (signal) => this.#reconcile(signal), {
      onError: (err) => deps.log.error({ err }, "failed to isolate a running database"),
    });
  }

  get needsIsolation(): boolean {
    // A process that is shutting down may still respond, and the next node must not take it for isolated.
    return this.#isRestarting || this.#deps.needsIsolation();
  }

  get warning(): string | null {
    const why = this.#deps.whyNotIsolated();
    if (why !== null)
      return `the database is not isolated and runs as the agent's user, with all of the agent's permissions: ${why}`;
    return this.needsIsolation && this.#isAlone ? STANDALONE_WARNING : null;
  }

  start(): void {
    this.#loop.start();
  }

  /** Called when the database's process has started or was found running. */
  wake(): void {
    this.#loop.wake();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#loop[Symbol.asyncDispose]();
  }

  async #reconcile(signal: AbortSignal): Promise<number> {
    const { log, needsIsolation, restart, switchOver } = this.#deps;
    if (!needsIsolation()) return IDLE_MS;
    try {
      if ((await this.#nextToRestart()) !== this.#uuid || signal.aborted) return CHECK_INTERVAL_MS;
      const own = await this.#deps.statusOf(this.#uuid);
      if (own?.report?.takesWrites === true) {
        await switchOver(
          "the primary must restart to run as a separate user, isolated from the agent",
          signal,
        );
        return CHECK_INTERVAL_MS;
      }
      log.info({}, "restarting a database to isolate it from the agent");
      this.#isRestarting = true;
      await restart();
    } catch (err) {
      if (!signal.aborted) log.warn({ err }, "failed to isolate a database from the agent");
    }
    this.#isRestarting = false;
    return CHECK_INTERVAL_MS;
  }

  async #nextToRestart(): Promise<string | null> {
    const { registry, statusOf } = this.#deps;
    const { state } = registry;
    const engine = nodeLocationsOf(state).get(this.#uuid)?.engine;
    const nodes = appliedSetOf(state, this.#uuid)?.nodes.filter(({ off }) => !off) ?? [];
    this.#isAlone = nodes.length < 2;
    if (this.#isAlone || engine === undefined) return null;
    const fetchStatuses = () => Promise.all(nodes.map(({ uuid }) => statusOf(uuid)));
    return nextToIsolate(engine, await fetchStatuses(), await fetchStatuses());
  }
}
