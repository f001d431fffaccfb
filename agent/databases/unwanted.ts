import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { endOfOrdered } from "#shared/databases/ordered.ts";
import type { DatabaseMemory } from "./memory.ts";

/** Delay before retrying a failed database removal. */
const RETRY_MS = 10_000;
/** Timeout of the registry read barrier. */
const BARRIER_MS = 5000;

interface Deps {
  readonly registry: Pick<Registry, "state" | "watch" | "readBarrier">;
  readonly clock: Pick<Clock, "sleep">;
  readonly log: Log;
}

/** The operations on this host's databases that orphan cleanup needs. */
interface Host {
  /** Lists the databases that the cluster has provisioned on this host. */
  ordered(): Promise<readonly { readonly name: string; readonly memory: DatabaseMemory }[]>;
  /** Removes a database. Returns the path of its retained data, if any. */
  drop(uuid: string, options: { readonly keeps: boolean }): Promise<string | null>;
}

/** Removes provisioned databases that the cluster no longer needs, as decided by shared/databases/ordered.ts. */
export class Unwanted implements Disposable {
  readonly #deps: Deps;
  readonly #host: Host;
  readonly #ended = new AbortController();
  readonly #stack = new DisposableStack();
  #isAtWork = false;
  /** Whether the registry has changed since the current pass started. */
  #isDue = false;

  constructor(deps: Deps, host: Host) {
    this.#deps = deps;
    this.#host = host;
  }

  start(): void {
    const look = (): void => void this.#look();
    this.#stack.use(this.#deps.registry.watch(["jobs", "nodes", "configVersions", "masters"], look));
    // Run once now, because changes made while this host was down trigger no event.
    look();
  }

  /** Drops orphaned databases, retrying on failure. Never rejects. */
  async #look(): Promise<void> {
    this.#isDue = true;
    if (this.#isAtWork) return;
    this.#isAtWork = true;
    const { clock, log } = this.#deps;
    const { signal } = this.#ended;
    while (this.#isDue && !signal.aborted) {
      this.#isDue = false;
      try {
        await this.#endAll();
      } catch (err) {
        log.warn({ err }, "failed to remove an orphaned database");
        this.#isDue = true;
        await clock.sleep(RETRY_MS, signal).catch(() => undefined);
      }
    }
    this.#isAtWork = false;
  }

  async #endAll(): Promise<void> {
    const { registry, log } = this.#deps;
    const endOf = ({ known }: DatabaseMemory) => endOfOrdered(registry.state, known);
    const candidates = (await this.#host.ordered()).filter(({ memory }) => endOf(memory) !== null);
    if (candidates.length === 0) return;
    // A host that has just started may have a stale registry.
    await registry.readBarrier({ timeoutMs: BARRIER_MS, signal: this.#ended.signal });
    for (const { name, memory } of candidates) {
      const end = endOf(memory);
      if (end === null) continue;
      const kept = await this.#host.drop(memory.known.uuid, { keeps: end !== "unused" });
      const why = end === "deleted" ? "its replica set is no more" : "its replica set goes on without it";
      if (kept !== null)
        log.warn({ database: name, kept, why }, "stopped an orphaned database and retained its data");
    }
  }

  [Symbol.dispose](): void {
    this.#stack.dispose();
    this.#ended.abort();
  }
}
