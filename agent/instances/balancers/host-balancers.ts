import { readdir } from "node:fs/promises";

import type { Clock } from "#agent/ports/clock.ts";
import type { Secrets } from "#agent/ports/database-logins.ts";
import type { Membership } from "#agent/ports/membership.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { findPrivileged, type Privileged } from "#agent/host/supervision/root-helper-client.ts";
import { Supervisor } from "#agent/host/supervision/supervisor.ts";
import { PLAIN_UUID } from "#shared/registry/records/shared-field-schemas.ts";
import type { Topic } from "#shared/registry/tables.ts";
import { Balancer } from "./balancer.ts";
import { DesiredBalancers, type BalancerOptions, type DesiredBalancerDeps } from "./desired-balancers.ts";
import { watchLostBackends } from "./lost-backends.ts";
import type { OpenRequests } from "./open-requests.ts";

/** Registry topics that determine the balancers and their backends. */
const TOPICS: readonly Topic[] = [
  "elasticClusters",
  "elasticNodes",
  "instances",
  "members",
  "addresses",
  "secrets",
];

interface Deps extends DesiredBalancerDeps {
  readonly clock: Clock;
  readonly secrets: Pick<Secrets, "open" | "onKey">;
  readonly registry: Registry;
  readonly membership: Membership;
  readonly host: DesiredBalancerDeps["host"] & { onChange(listener: () => void): Disposable };
  readonly openRequests: Pick<OpenRequests, "local">;
}

/** Reconciles this host's load balancers. */
export class Balancers implements AsyncDisposable {
  readonly #deps: Deps & { readonly supervisor: Supervisor; readonly desired: DesiredBalancers };
  readonly #options: BalancerOptions;
  readonly #balancers = new Map<string, Balancer>();
  readonly #stack = new AsyncDisposableStack();

  private constructor(deps: Deps & { readonly privileged: Privileged | null }, options: BalancerOptions) {
    this.#deps = {
      ...deps,
      desired: new DesiredBalancers(deps, options),
      supervisor: this.#stack.use(new Supervisor(deps)),
    };
    this.#options = options;
  }

  static async open(deps: Deps, options: BalancerOptions): Promise<Balancers> {
    return new Balancers({ ...deps, privileged: await findPrivileged() }, options);
  }

  async start(): Promise<void> {
    const { registry, membership, host, secrets, desired } = this.#deps;
    const reconcile = (): void => this.#reconcile();
    desired.noteInstances(null);
    this.#stack.use(
      registry.watch(TOPICS, (changes) => {
        desired.noteInstances(changes?.flatMap(({ topic, id }) => (topic === "instances" ? id : [])) ?? null);
        reconcile();
      }),
    );
    this.#stack.use(secrets.onKey(reconcile));
    this.#stack.use(membership.onChange(() => this.#wake()));
    this.#stack.use<Disposable>(watchLostBackends({ ...this.#deps, balancers: this.#balancers }));
    let offer = JSON.stringify(host.balancerOffer);
    this.#stack.use(
      host.onChange(() => {
        const former = offer;
        offer = JSON.stringify(host.balancerOffer);
        if (offer !== former) reconcile();
      }),
    );
    // Adopt the balancers of the previous agent run, including those that are no longer needed.
    for (const key of await readdir(this.#options.directory).catch(() => [])) this.#ensureBalancer(key);
    reconcile();
    this.#deps.openRequests.local = async (cluster) => {
      const balancers = desired.keysOfGroup(cluster).flatMap((key) => this.#balancers.get(key) ?? []);
      return (await Promise.all(balancers.map((one) => one.busyBackends()))).flat();
    };
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all([...this.#balancers.values()].map((balancer) => balancer[Symbol.asyncDispose]()));
    await this.#stack.disposeAsync();
  }

  #reconcile(): void {
    for (const key of this.#deps.desired.keysBesides(this.#balancers)) this.#ensureBalancer(key);
    this.#wake();
  }

  #wake(): void {
    for (const balancer of this.#balancers.values()) balancer.wake();
  }

  #ensureBalancer(key: string): void {
    // The key becomes a directory name, and a member could have written anything to the registry.
    if (this.#balancers.has(key) || !PLAIN_UUID.test(key)) return;
    const onGone = (): void => {
      const balancer = this.#balancers.get(key);
      this.#balancers.delete(key);
      void balancer?.[Symbol.asyncDispose]();
    };
    this.#balancers.set(key, new Balancer({ ...this.#deps, onGone }, this.#options, key));
  }
}
