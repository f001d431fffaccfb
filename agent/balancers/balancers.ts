import { readdir } from "node:fs/promises";

import type { Membership } from "#agent/ports/membership.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { findPrivileged, type Privileged } from "#agent/supervision/privileged.ts";
import { hasProgram } from "#agent/programs/find.ts";
import { Supervisor } from "#agent/supervision/supervisor.ts";
import { balancerOn } from "#shared/elastic/backends.ts";
import { PLAIN_UUID } from "#shared/registry/records/fields.ts";
import type { Topic } from "#shared/registry/tables.ts";
import { Balancer, type BalancerDeps, type BalancerOptions } from "./balancer.ts";
import { PROGRAM } from "./haproxy.ts";

/** What the nodes are known by that requests are sent to. */
const TOPICS: readonly Topic[] = ["elasticClusters", "elasticNodes", "instances", "members"];

interface Deps extends Omit<BalancerDeps, "supervisor" | "registry" | "membership"> {
  readonly registry: Registry;
  readonly membership: Membership;
}

/** The load balancers of this host: one for each elastic cluster that has a policy for it. Each host keeps its own, by what the registry says. */
export class Balancers implements AsyncDisposable {
  readonly #deps: Deps & Pick<BalancerDeps, "supervisor">;
  readonly #options: BalancerOptions;
  readonly #kept = new Map<string, Balancer>();
  readonly #stack = new AsyncDisposableStack();

  private constructor(deps: Deps & { readonly privileged: Privileged | null }, options: BalancerOptions) {
    this.#deps = { ...deps, supervisor: this.#stack.use(new Supervisor(deps)) };
    this.#options = options;
  }

  /** Null: this host balances nothing. */
  static async open(
    deps: Deps,
    { listen, folder }: { readonly listen: string | null; readonly folder: string },
  ): Promise<Balancers | null> {
    if (listen === null) return null;
    if (await hasProgram(PROGRAM))
      return new Balancers({ ...deps, privileged: await findPrivileged() }, { listen, folder });
    deps.log.warn({}, "this host balances no load: install haproxy, and restart the agent");
    return null;
  }

  /** Where they listen. */
  get listen(): string {
    return this.#options.listen;
  }

  async start(): Promise<void> {
    const { registry, membership } = this.#deps;
    const look = (): void => this.#look();
    this.#stack.use(registry.watch(TOPICS, look));
    this.#stack.use(membership.onChange(() => this.#wake()));
    // Those of a former life, wanted or not.
    for (const cluster of await readdir(this.#options.folder).catch(() => [])) this.#keep(cluster);
    look();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all([...this.#kept.values()].map((balancer) => balancer[Symbol.asyncDispose]()));
    await this.#stack.disposeAsync();
  }

  #look(): void {
    const { registry, membership, self } = this.#deps;
    const scene = { registry: registry.state, membership };
    for (const cluster of registry.state.elasticClusters.values())
      if (!this.#kept.has(cluster.id) && balancerOn(scene, self, cluster) !== null) this.#keep(cluster.id);
    this.#wake();
  }

  #wake(): void {
    for (const balancer of this.#kept.values()) balancer.wake();
  }

  #keep(cluster: string): void {
    // It names a folder. A member may have written anything into the registry.
    if (this.#kept.has(cluster) || !PLAIN_UUID.test(cluster)) return;
    const onGone = (): void => {
      const balancer = this.#kept.get(cluster);
      this.#kept.delete(cluster);
      void balancer?.[Symbol.asyncDispose]();
    };
    this.#kept.set(cluster, new Balancer({ ...this.#deps, onGone }, this.#options, cluster));
  }
}
