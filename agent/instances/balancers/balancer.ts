import { join } from "node:path";

import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { Loop } from "#agent/lib/clock/loop.ts";
import type { Supervisor } from "#agent/host/supervision/supervisor.ts";
import { isKind } from "#shared/errors/app-error.ts";
import type { Backend } from "#shared/elastic/balancer-backends.ts";
import type { BalancerOptions, DesiredBalancers } from "./desired-balancers.ts";
import { Haproxy } from "./haproxy.ts";

const RECONCILE_INTERVAL_MS = 10_000;
/** Initial retry delay after a failure to reconcile a load balancer; grows up to `RECONCILE_INTERVAL_MS`. */
const RETRY_MS = 50;
/** How long failures last before a warning is logged. They are normal while HAProxy starts. */
const WARN_AFTER_MS = 3000;
const READ_BARRIER_TIMEOUT_MS = 2500;

interface Deps {
  readonly registry: Pick<Registry, "readBarrier">;
  readonly clock: Clock;
  readonly log: Log;
  readonly supervisor: Supervisor;
  readonly desired: Pick<DesiredBalancers, "setupOf">;
  readonly onGone: () => void;
}

/** Runs one load balancer on this host for as long as it is needed. */
export class Balancer implements AsyncDisposable {
  readonly #deps: Deps;
  readonly #key: string;
  readonly #haproxy: Haproxy;
  readonly #loop: Loop;
  #hasCaughtUp = false;
  #failing: { readonly sinceMs: number; hasWarned: boolean } | null = null;

  constructor(deps: Deps, { directory }: BalancerOptions, key: string) {
    this.#deps = { ...deps, log: deps.log.child({ balancer: key }) };
    this.#key = key;
    this.#loop = new Loop(deps, () => this.#reconcile(), {
      onError: (err) => deps.log.error({ err }, "failed to reconcile a load balancer"),
    });
    this.#haproxy = new Haproxy({ ...deps, onStart: () => this.wake() }, { directory: join(directory, key) });
    this.#loop.start();
  }

  wake(): void {
    this.#loop.wake();
  }

  busyBackends(): Promise<readonly Backend[]> {
    return this.#haproxy.busyBackends();
  }

  /** Never rejects: an HAProxy that is reloading is asked again later, and that of `https` has no such backends. */
  async closeLostConnections(addresses: ReadonlySet<string>): Promise<void> {
    const backends = await this.#haproxy.closeLostConnections(addresses).catch(() => []);
    if (backends.length > 0) this.#deps.log.warn({ backends }, "closed the connections to a lost host");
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
          "failed to configure a load balancer; retrying",
        );
      }
      return Math.min(Math.max(failingMs / 2, RETRY_MS), RECONCILE_INTERVAL_MS);
    }
  }

  async #applySpec(): Promise<void> {
    const desired = () => this.#deps.desired.setupOf(this.#key);
    const setup = await desired();
    if (setup !== null) return this.#haproxy.serve(setup);
    await this.#catchUp();
    if ((await desired()) !== null) return this.#applySpec();
    await this.#haproxy.stop();
    // The balancer may have been requested again while HAProxy was stopping.
    if ((await desired()) !== null) return this.#applySpec();
    this.#deps.onGone();
  }

  /** Waits until the local registry is current. Rejects without quorum, unless the host has left its cluster. */
  async #catchUp(): Promise<void> {
    await this.#deps.registry.readBarrier({ timeoutMs: READ_BARRIER_TIMEOUT_MS }).catch((error: unknown) => {
      if (!isKind(error, "not_in_cluster")) throw error;
    });
  }
}
