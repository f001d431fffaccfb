import { join } from "node:path";

import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Membership } from "#agent/ports/membership.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { Rounds } from "#agent/supervision/rounds.ts";
import type { Supervisor } from "#agent/supervision/supervisor.ts";
import { isKind } from "#shared/errors/app-error.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { balancerOn } from "#shared/elastic/backends.ts";
import { haproxyConfig } from "#shared/elastic/haproxy.ts";
import { Haproxy } from "./haproxy.ts";

const CHECK_EVERY_MS = 10_000;
/** Initial retry delay after a failure; doubles up to `RECONCILE_INTERVAL_MS`. */
const RETRY_MS = 50;
/** Consecutive failures before a warning is logged. A few are normal while HAProxy starts. */
const FAILURES_BEFORE_WORD = 5;
const BARRIER_MS = 2500;

export interface BalancerDeps {
  readonly registry: Pick<Registry, "state" | "readBarrier">;
  readonly membership: Pick<Membership, "view">;
  readonly clock: Clock;
  readonly log: Log;
  readonly supervisor: Supervisor;
  readonly self: MemberId;
}

export interface BalancerOptions {
  /** Contains one subdirectory per elastic cluster. */
  readonly folder: string;
  readonly listen: string;
}

/** Runs the load balancer of one elastic cluster on this host for as long as a policy requires it. */
export class Balancer implements AsyncDisposable {
  readonly #deps: BalancerDeps & { readonly onGone: () => void };
  readonly #listen: string;
  readonly #cluster: string;
  readonly #haproxy: Haproxy;
  readonly #rounds: Rounds;
  #isCurrent = false;
  #failures = 0;

  constructor(
    deps: BalancerDeps & { readonly onGone: () => void },
    { folder, listen }: BalancerOptions,
    cluster: string,
  ) {
    this.#deps = { ...deps, log: deps.log.child({ cluster }) };
    this.#listen = listen;
    this.#cluster = cluster;
    this.#rounds = new Rounds(deps, () => this.#round());
    this.#haproxy = new Haproxy({ ...deps, onStart: () => this.wake() }, { folder: join(folder, cluster) });
    this.#rounds.start();
  }

  wake(): void {
    this.#rounds.wake();
  }

  /** Stops reconciling and leaves HAProxy running. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.#rounds[Symbol.asyncDispose]();
  }

  async #round(): Promise<number> {
    try {
      // After an agent restart, catch up first so that a stale registry does not undo working routing.
      if (!this.#isCurrent) await this.#catchUp().catch(() => undefined);
      this.#isCurrent = true;
      await this.#step();
      this.#failures = 0;
      return CHECK_EVERY_MS;
    } catch (error) {
      this.#failures += 1;
      if (this.#failures === FAILURES_BEFORE_WORD) {
        const said = await this.#haproxy.lastWords();
        this.#deps.log.warn(
          { err: error, said },
          "failed to configure the load balancer of an elastic cluster; retrying",
        );
      }
      return Math.min(RETRY_MS * 2 ** this.#failures, CHECK_EVERY_MS);
    }
  }

  async #step(): Promise<void> {
    const wish = this.#wish();
    if (wish !== null) {
      const config = haproxyConfig(wish.balancing, { listen: this.#listen, key: this.#cluster });
      await this.#haproxy.serve(config, wish.backends);
      return;
    }
    await this.#catchUp();
    if (this.#wish() !== null) return this.#step();
    await this.#haproxy.end();
    // The balancer may have been requested again while HAProxy was stopping.
    if (this.#wish() !== null) return this.#step();
    this.#deps.onGone();
  }

  #wish(): ReturnType<typeof balancerOn> {
    const { registry, membership, self } = this.#deps;
    const scene = { registry: registry.state, membership };
    return balancerOn(scene, self, registry.state.elasticClusters.get(this.#cluster));
  }

  /** Waits until the local registry is current. Rejects without quorum, unless the host has left its cluster. */
  async #catchUp(): Promise<void> {
    await this.#deps.registry.readBarrier({ timeoutMs: BARRIER_MS }).catch((error: unknown) => {
      if (!isKind(error, "not_in_cluster")) throw error;
    });
  }
}
