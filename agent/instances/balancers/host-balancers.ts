import { readdir } from "node:fs/promises";

import type { Membership } from "#agent/ports/membership.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { findPrivileged, type Privileged } from "#agent/host/supervision/root-helper-client.ts";
import { hasProgram } from "#agent/host/programs/find-program.ts";
import { Supervisor } from "#agent/host/supervision/supervisor.ts";
import { balancerSpecFor } from "#shared/elastic/balancer-backends.ts";
import { PLAIN_UUID } from "#shared/registry/records/shared-field-schemas.ts";
import type { Topic } from "#shared/registry/tables.ts";
import { Balancer, type BalancerDeps, type BalancerOptions } from "./balancer.ts";
import { HAPROXY_PROGRAM } from "./haproxy.ts";
import type { OpenRequests } from "./open-requests.ts";

/** Registry topics that determine the balancers' backends. */
const TOPICS: readonly Topic[] = ["elasticClusters", "elasticNodes", "instances", "members"];

interface Deps extends Omit<BalancerDeps, "supervisor" | "registry" | "membership"> {
  readonly registry: Registry;
  readonly membership: Membership;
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

  /** Returns null if no listen address is configured or HAProxy is not installed. */
  static async open(
    deps: Deps,
    { listen, directory }: { readonly listen: string | null; readonly directory: string },
  ): Promise<Balancers | null> {
    if (listen === null) return null;
    if (await hasProgram(HAPROXY_PROGRAM))
      return new Balancers({ ...deps, privileged: await findPrivileged() }, { listen, directory });
    deps.log.warn({}, "load balancing is disabled on this host: install haproxy, and restart the agent");
    return null;
  }

  get listen(): string {
    return this.#options.listen;
  }

  async start(): Promise<void> {
    const { registry, membership } = this.#deps;
    const reconcile = (): void => this.#reconcile();
    this.#stack.use(registry.watch(TOPICS, reconcile));
    this.#stack.use(membership.onChange(() => this.#wake()));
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
    const { registry, membership, self } = this.#deps;
    const view = { registry: registry.state, membership };
    for (const cluster of registry.state.elasticClusters.values())
      if (!this.#balancers.has(cluster.id) && balancerSpecFor(view, self, cluster) !== null)
        this.#ensureBalancer(cluster.id);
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
