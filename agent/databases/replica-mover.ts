import { portBindError } from "#agent/host/supervision/port-bind-check.ts";
import { Loop } from "#agent/lib/clock/loop.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { parseAddress } from "#shared/databases/discovery/advertised-sets.ts";
import { ACTION_MS, BACKOFF_MS, REPORT_MS } from "#shared/databases/ha/timing.ts";
import { hostInUrl } from "#shared/lib/host-in-url.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { canonicalAddress } from "#shared/lib/ip-address.ts";
import { appliedConfiguration, indexOfVersion } from "#shared/registry/queries/database-config.ts";
import type { ProvisionedDatabases } from "./provisioned-databases.ts";
import { submitOrThrow } from "#agent/lib/submit-or-throw.ts";

interface Deps {
  readonly registry: Pick<Registry, "state" | "readBarrier" | "submit">;
  readonly self: MemberId;
  readonly clock: Clock;
  readonly log: Log;
  readonly provisioned: Pick<ProvisionedDatabases, "settings">;
  /** Restarts replicas at an address. A primary first gets `handoverMs` to switch over. */
  readonly restartAt: (address: string, uuids: readonly string[], handoverMs: number) => Promise<void>;
}

/**
 * Moves the provisioned replicas to their host's new cluster address, and then publishes their URIs. Declared replicas
 * listen where their settings say.
 */
export class ReplicaMover implements AsyncDisposable {
  readonly #deps: Deps;
  readonly #loop: Loop;
  /** The replicas of a restart that failed, which may have their new address and yet not run. */
  #unfinished: readonly string[] = [];

  constructor(deps: Deps) {
    this.#deps = deps;
    const reconcile = async (signal: AbortSignal): Promise<void> => {
      await this.#restart(signal);
      await this.#publish(signal);
    };
    this.#loop = new Loop(deps, reconcile, {
      retryMs: ACTION_MS,
      onError: (err) =>
        deps.log.warn({ err }, "failed to move the replicas to this host's address; retrying"),
    });
  }

  wake(): void {
    this.#loop.wake();
    this.#loop.start();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#loop[Symbol.asyncDispose]();
  }

  /** The host's address, if it has changed. */
  get #address(): string | null {
    const member = this.#deps.registry.state.members.get(this.#deps.self);
    return member?.addrIndex === undefined ? null : member.addr;
  }

  async #restart(signal: AbortSignal): Promise<void> {
    const { registry, provisioned, restartAt, log } = this.#deps;
    const address = this.#address;
    if (address === null) return;
    const settings = await provisioned.settings();
    const stale = settings.filter(({ listen }) => listen.address !== address);
    const uuids = [...new Set([...this.#unfinished, ...stale.flatMap(({ uuid }) => uuid ?? [])])];
    if (uuids.length === 0) return;
    // The local registry may be stale, and without a quorum no other host would learn the new URIs.
    await registry.readBarrier({ timeoutMs: ACTION_MS, signal });
    if (address !== this.#address) return;
    let isReachable = false;
    for (const { listen } of stale) {
      const error = await portBindError(listen.port, address);
      if (error !== null) throw new Error(`cannot listen on port ${listen.port} of ${address} (${error})`);
      isReachable ||= (await portBindError(0, listen.address)) === null;
    }
    log.warn({ address, replicas: uuids.length }, "restarting the replicas at this host's new address");
    this.#unfinished = uuids;
    // No replica can catch up with a primary whose address is gone.
    await restartAt(address, uuids, isReachable ? BACKOFF_MS : REPORT_MS);
    this.#unfinished = [];
  }

  /** A URI with a host name is an operator's, and stays. */
  async #publish(signal: AbortSignal): Promise<void> {
    const { registry, provisioned } = this.#deps;
    const [address, applied] = [this.#address, appliedConfiguration(registry.state)];
    if (address === null || applied === null) return;
    const moves = (await provisioned.settings()).flatMap(({ uuid, listen }) => {
      const from = indexOfVersion(applied).nodes.get(uuid ?? "")?.uri ?? "";
      const isStale = (canonicalAddress(parseAddress(from)?.host ?? "") ?? address) !== address;
      const to = `${hostInUrl(address)}:${listen.port}`;
      return uuid !== null && isStale && listen.address === address ? { uuid, from, to } : [];
    });
    if (moves.length === 0) return;
    const options = { by: "agent", timeoutMs: ACTION_MS, signal };
    await submitOrThrow(registry, { type: "config.move_nodes", moves }, options);
  }
}
