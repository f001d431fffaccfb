import { join } from "node:path";

import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Membership } from "#agent/ports/membership.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { Loop } from "#agent/lib/wakeable-loop.ts";
import type { Supervisor } from "#agent/host/supervision/supervisor.ts";
import { isKind } from "#shared/errors/app-error.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { balancerSpecFor, type Backend } from "#shared/elastic/balancer-backends.ts";
import { balancerBindingOf, listenAddressOf, type BalancerOffer } from "#shared/elastic/balancer-hosts.ts";
import type { HaproxySpec } from "#shared/elastic/haproxy-config.ts";
import { Haproxy } from "./haproxy.ts";

const RECONCILE_INTERVAL_MS = 10_000;
/** Initial retry delay after a failure to reconcile a load balancer; grows up to `RECONCILE_INTERVAL_MS`. */
const RETRY_MS = 50;
/** How long failures last before a warning is logged. They are normal while HAProxy starts. */
const WARN_AFTER_MS = 3000;
const READ_BARRIER_TIMEOUT_MS = 2500;

export interface BalancerDeps {
  readonly registry: Pick<Registry, "state" | "readBarrier">;
  readonly membership: Pick<Membership, "view">;
  readonly clock: Clock;
  readonly log: Log;
  readonly supervisor: Supervisor;
  readonly self: MemberId;
  readonly host: { readonly balancerOffer: BalancerOffer };
}

type Deps = BalancerDeps & { readonly onGone: () => void };

export interface BalancerOptions {
  /** The load balancers' directory, with one subdirectory per elastic cluster. */
  readonly directory: string;
}

/** Returns the load balancer that this host must run for an elastic cluster, or null if none. */
export function desiredBalancer(
  { registry, membership, self, host }: BalancerDeps,
  id: string,
): { readonly spec: HaproxySpec; readonly backends: readonly Backend[] } | null {
  const cluster = registry.state.elasticClusters.get(id);
  const listen = listenAddressOf(host.balancerOffer, balancerBindingOf(cluster));
  if (listen === null) return null;
  const found = balancerSpecFor({ registry: registry.state, membership }, self, cluster);
  return found && { spec: { balancing: found.balancing, listen, key: id }, backends: found.backends };
}

/** Runs the load balancer of one elastic cluster on this host for as long as a policy requires it. */
export class Balancer implements AsyncDisposable {
  readonly #deps: Deps;
  readonly #cluster: string;
  readonly #haproxy: Haproxy;
  readonly #loop: Loop;
  #hasCaughtUp = false;
  #failing: { readonly sinceMs: number; hasWarned: boolean } | null = null;

  constructor(deps: Deps, { directory }: BalancerOptions, cluster: string) {
    this.#deps = { ...deps, log: deps.log.child({ cluster }) };
    this.#cluster = cluster;
    this.#loop = new Loop(deps, () => this.#reconcile());
    this.#haproxy = new Haproxy(
      { ...deps, onStart: () => this.wake() },
      { directory: join(directory, cluster) },
    );
    this.#loop.start();
  }

  wake(): void {
    this.#loop.wake();
  }

  busyBackends(): Promise<readonly Backend[]> {
    return this.#haproxy.busyBackends();
  }

  /** Stops reconciling and leaves HAProxy running. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.#loop[Symbol.asyncDispose]();
  }

  async #reconcile(): Promise<number> {
    try {
      // After an agent restart, catch up first so that a stale registry does not undo working routing.
      if (!this.#hasCaughtUp) await this.#catchUp().catch(() => undefined);
      this.#hasCaughtUp = true;
      await this.#applySpec();
      this.#failing = null;
      return RECONCILE_INTERVAL_MS;
    } catch (error) {
      const nowMs = this.#deps.clock.monotonicMs();
      this.#failing ??= { sinceMs: nowMs, hasWarned: false };
      const failingMs = nowMs - this.#failing.sinceMs;
      if (failingMs >= WARN_AFTER_MS && !this.#failing.hasWarned) {
        this.#failing.hasWarned = true;
        const outputTail = await this.#haproxy.outputTail();
        this.#deps.log.warn(
          { err: error, said: outputTail },
          "failed to configure the load balancer of a scaling group; retrying",
        );
      }
      return Math.min(Math.max(failingMs / 2, RETRY_MS), RECONCILE_INTERVAL_MS);
    }
  }

  async #applySpec(): Promise<void> {
    const desired = this.#desired();
    if (desired !== null) return this.#haproxy.serve(desired.spec, desired.backends);
    await this.#catchUp();
    if (this.#desired() !== null) return this.#applySpec();
    await this.#haproxy.stop();
    // The balancer may have been requested again while HAProxy was stopping.
    if (this.#desired() !== null) return this.#applySpec();
    this.#deps.onGone();
  }

  #desired(): ReturnType<typeof desiredBalancer> {
    return desiredBalancer(this.#deps, this.#cluster);
  }

  /** Waits until the local registry is current. Rejects without quorum, unless the host has left its cluster. */
  async #catchUp(): Promise<void> {
    await this.#deps.registry.readBarrier({ timeoutMs: READ_BARRIER_TIMEOUT_MS }).catch((error: unknown) => {
      if (!isKind(error, "not_in_cluster")) throw error;
    });
  }
}
