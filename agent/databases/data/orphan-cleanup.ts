import { Loop } from "#agent/lib/clock/loop.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { whyObsolete } from "#shared/databases/obsolete-nodes.ts";
import type { LocalStateStore } from "#agent/databases/local-state.ts";

const RETRY_MS = 10_000;
const BARRIER_TIMEOUT_MS = 5000;

interface Deps {
  readonly registry: Pick<Registry, "state" | "watch" | "readBarrier">;
  readonly clock: Pick<Clock, "every" | "sleep">;
  readonly log: Log;
}

interface Host {
  listProvisioned(): Promise<readonly { readonly name: string; readonly localState: LocalStateStore }[]>;
  /** Removes a database. Returns the path of its retained data, if any. */
  drop(uuid: string, options: { readonly keeps: boolean }): Promise<string | null>;
}

/** Removes provisioned databases that the cluster no longer needs, as decided by shared/databases/obsolete-nodes.ts. */
export class OrphanCleaner implements Disposable {
  readonly #deps: Deps;
  readonly #host: Host;
  readonly #stack = new DisposableStack();

  constructor(deps: Deps, host: Host) {
    this.#deps = deps;
    this.#host = host;
  }

  start(): void {
    const { registry, log } = this.#deps;
    const loop = new Loop(this.#deps, (signal) => this.#dropOrphans(signal), {
      retryMs: RETRY_MS,
      onError: (err) => log.warn({ err }, "failed to remove an orphaned database"),
    });
    this.#stack.use(registry.watch(["jobs", "nodes", "configVersions", "masters"], () => loop.wake()));
    // Look for orphaned databases now, because changes made while this host was down trigger no event.
    this.#stack.use(loop).start();
  }

  async #dropOrphans(signal: AbortSignal): Promise<void> {
    const { registry, log } = this.#deps;
    const reasonOf = ({ current }: LocalStateStore) => whyObsolete(registry.state, current);
    const candidates = (await this.#host.listProvisioned()).filter(
      ({ localState }) => reasonOf(localState) !== null,
    );
    if (candidates.length === 0) return;
    // A host that has just started may have a stale registry.
    await registry.readBarrier({ timeoutMs: BARRIER_TIMEOUT_MS, signal });
    for (const { name, localState } of candidates) {
      const reason = reasonOf(localState);
      if (reason === null) continue;
      const kept = await this.#host.drop(localState.current.uuid, { keeps: reason !== "unused" });
      const why =
        reason === "deleted" ? "the replica set was deleted" : "the replica was removed from its replica set";
      if (kept !== null)
        log.warn({ database: name, kept, why }, "stopped an orphaned database and retained its data");
    }
  }

  [Symbol.dispose](): void {
    this.#stack.dispose();
  }
}
