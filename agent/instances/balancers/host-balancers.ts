import { readdir } from "node:fs/promises";

import type { Membership } from "#agent/ports/membership.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { findPrivileged, type Privileged } from "#agent/host/supervision/root-helper-client.ts";
import { Supervisor } from "#agent/host/supervision/supervisor.ts";
import { PLAIN_UUID } from "#shared/registry/records/shared-field-schemas.ts";
import type { Topic } from "#shared/registry/tables.ts";
import { Balancer, desiredBalancer, type BalancerDeps, type BalancerOptions } from "./balancer.ts";
import type { OpenRequests } from "./open-requests.ts";

/** Registry topics that determine the balancers' backends. */
const TOPICS: readonly Topic[] = ["elasticClusters", "elasticNodes", "instances", "members"];

interface Deps extends Omit<BalancerDeps, "supervisor" | "registry" | "membership"> {
  readonly registry: Registry;
  readonly membership: Membership;
  readonly host: BalancerDeps["host"] & { onChange(listener: () => void): Disposable };
  readonly openRequests: Pick<OpenRequests, "local">;
}

/** Reconciles this host's load balancers: one per elastic cluster that has a load-balancing policy. */
export class Balancers implements AsyncDisposable {
  readonly #deps: Deps & Pick<BalancerDeps, "supervisor">;
  readonly #options: BalancerOptions;
  readonly #balancers = new Map<string, Balancer>();
  readonly #stack = new AsyncDisposableStack();

  private constructor(deps: Deps & { readonly privileged: Privileged | null }, options: BalancerOptions) {
    this.#deps = { ...deps, supervisor: this.#stack.use(new Supervisor(deps)) };
    this.#options = options;
  }

  static async open(deps: Deps, options: BalancerOptions): Promise<Balancers> {
    return new Balancers({ ...deps, privileged: await findPrivileged() }, options);
  }

  async start(): Promise<void> {
    const { registry, membership, host } = this.#deps;
    const reconcile = (): void => this.#reconcile();
    this.#stack.use(registry.watch(TOPICS, reconcile));
    this.#stack.use(membership.onChange(() => this.#wake()));
    let offer = JSON.stringify(host.balancerOffer);
    this.#stack.use(
      host.onChange(() => {
        const former = offer;
        offer = JSON.stringify(host.balancerOffer);
        if (offer !== former) reconcile();
      }),
    );
    // Adopt the balancers of the previous agent run, including those that are no longer needed.
    for (const cluster of await readdir(this.#options.directory).catch(() => []))
      this.#ensureBalancer(cluster);
    reconcile();
    this.#deps.openRequests.local = async (cluster) =>
      (await this.#balancers.get(cluster)?.busyBackends()) ?? [];
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all([...this.#balancers.values()].map((balancer) => balancer[Symbol.asyncDispose]()));
    await this.#stack.disposeAsync();
  }

  #reconcile(): void {
    for (const id of this.#deps.registry.state.elasticClusters.keys())
      if (!this.#balancers.has(id) && desiredBalancer(this.#deps, id) !== null) this.#ensureBalancer(id);
    this.#wake();
  }

  #wake(): void {
    for (const balancer of this.#balancers.values()) balancer.wake();
  }

  #ensureBalancer(cluster: string): void {
    // The cluster ID becomes a directory name, and a member could have written anything to the registry.
    if (this.#balancers.has(cluster) || !PLAIN_UUID.test(cluster)) return;
    const onGone = (): void => {
      const balancer = this.#balancers.get(cluster);
      this.#balancers.delete(cluster);
      void balancer?.[Symbol.asyncDispose]();
    };
    this.#balancers.set(cluster, new Balancer({ ...this.#deps, onGone }, this.#options, cluster));
  }
}
