import { join } from "node:path";

import { sourceAddressFor } from "#agent/lib/source-address.ts";
import type { Secrets } from "#agent/ports/database-logins.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Membership } from "#agent/ports/membership.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { addressBalancerOf, addressClientsOf } from "#shared/elastic/address-balancers.ts";
import { balancerSpecFor } from "#shared/elastic/balancer-backends.ts";
import {
  ANY_HOSTS,
  balancerBindingOf,
  listenAddressOf,
  type BalancerOffer,
} from "#shared/elastic/balancer-hosts.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { HTTPS_PORT } from "#shared/model/https.ts";
import { targetsOf } from "#shared/registry/queries/workload-references.ts";
import { INSTANCE_KINDS } from "#shared/model/instance-reports.ts";
import { addressOfGroup, addressTargetOf } from "#shared/registry/queries/addresses.ts";
import { assignedHostOf } from "#shared/registry/queries/instances.ts";
import type { WorkloadAddress } from "#shared/registry/records/address.ts";
import type { Member } from "#shared/registry/records/member.ts";
import { isRefusedByHaproxy } from "./certificate-trial.ts";
import { balancerSetup, type HaproxySetup } from "./haproxy-setup.ts";
import { HttpsSites } from "./https-sites.ts";

const HTTPS_KEY = "https";
const keyOfAddress = ({ port }: WorkloadAddress): string => `address-${port}`;

export interface DesiredBalancerDeps {
  readonly registry: Pick<Registry, "state">;
  readonly membership: Pick<Membership, "view">;
  readonly secrets: Pick<Secrets, "open">;
  readonly log: Log;
  readonly self: MemberId;
  readonly host: { readonly balancerOffer: BalancerOffer };
}

export interface BalancerOptions {
  /** The load balancers' directory, with one subdirectory per key. */
  readonly directory: string;
}

/**
 * Says which load balancers this host must run. Each has a key: a group's ID for its `port`, `address-PORT` for an
 * address, and `https` for all groups' `https`.
 */
export class DesiredBalancers {
  readonly #deps: DesiredBalancerDeps;
  readonly #sites: HttpsSites;
  /** The addresses that this host's instances use, by instance. */
  readonly #used = new Map<string, readonly string[]>();
  /** The same for the VMs of other hosts. */
  readonly #usedByVms = new Map<string, readonly string[]>();

  constructor(deps: DesiredBalancerDeps, options: BalancerOptions) {
    this.#deps = deps;
    const isRefused = (pem: string) => isRefusedByHaproxy(options.directory, pem);
    this.#sites = new HttpsSites({ ...deps, isRefused }, { directory: join(options.directory, HTTPS_KEY) });
  }

  /** Takes note of changed instances, or with null of all. */
  noteInstances(changed: readonly string[] | null): void {
    const { registry, self } = this.#deps;
    if (changed === null) for (const uses of [this.#used, this.#usedByVms]) uses.clear();
    for (const uuid of changed ?? registry.state.instances.keys()) {
      const one = registry.state.instances.get(uuid);
      const isHere = one && (assignedHostOf(one) === self || (one.former === self && one.host === null));
      for (const uses of [this.#used, this.#usedByVms]) uses.delete(uuid);
      const names =
        isHere || (one && INSTANCE_KINDS[one.kind].isVm) ? targetsOf(registry.state, one).addresses : [];
      if (names.length > 0) (isHere ? this.#used : this.#usedByVms).set(uuid, names);
    }
  }

  /** Returns the keys that may have a setup, except those in `known`. */
  keysBesides(known: Pick<ReadonlySet<string>, "has">): readonly string[] {
    const { elasticClusters, addresses } = this.#deps.registry.state;
    const ofGroups = [...elasticClusters.keys()].filter((id) => !known.has(id) && this.#ofGroup(id) !== null);
    if (addresses.size === 0 || this.#listen() === null) return ofGroups;
    const sites = this.#siteNames();
    const names = new Set([...sites, ...[...this.#used.values()].flat()]);
    const ofAddresses = [...names].flatMap((name) => addresses.get(name) ?? []).map(keyOfAddress);
    const others = [...ofAddresses, ...(sites.length > 0 ? [HTTPS_KEY] : [])];
    return [...ofGroups, ...others.filter((key) => !known.has(key))];
  }

  /** Returns the keys of the load balancers that send requests to a group's instances. */
  keysOfGroup(id: string): readonly string[] {
    const { state } = this.#deps.registry;
    const group = state.elasticClusters.get(id);
    const address = group && addressOfGroup(state, group);
    return address === undefined ? [id] : [id, keyOfAddress(address)];
  }

  /** Returns null if the load balancer must not run. */
  async setupOf(key: string): Promise<HaproxySetup | null> {
    const { registry, self } = this.#deps;
    const address = registry.state.addresses.values().find((one) => keyOfAddress(one) === key);
    if (key !== HTTPS_KEY && address === undefined) return this.#ofGroup(key);
    const [listen, own] = [this.#listen(), registry.state.members.get(self)];
    if (listen === null || own === undefined) return null;
    if (address !== undefined) return this.#ofAddress(address, own);
    return this.#sites.setup({ listen, port: HTTPS_PORT, address: own.addr });
  }

  #ofGroup(id: string): HaproxySetup | null {
    const { registry, membership, self, host } = this.#deps;
    const cluster = registry.state.elasticClusters.get(id);
    const listen = listenAddressOf(host.balancerOffer, balancerBindingOf(cluster));
    if (listen === null) return null;
    const found = balancerSpecFor({ registry: registry.state, membership }, self, cluster);
    return found && balancerSetup({ balancing: found.balancing, listen, key: id }, found);
  }

  async #ofAddress(address: WorkloadAddress, own: Member): Promise<HaproxySetup | null> {
    const { registry, membership } = this.#deps;
    const { name, port } = address;
    if (!this.#used.values().some((names) => names.includes(name)) && !this.#siteNames().includes(name))
      return null;
    // Local connections to a secondary address come from its NIC's primary one.
    const source = (await sourceAddressFor(own.addr)) ?? own.addr;
    const view = { registry: registry.state, membership };
    const { balancing, targetPorts, ...routes } = addressBalancerOf(
      view,
      port,
      addressTargetOf(registry.state, name),
    );
    const users = [...this.#used, ...this.#usedByVms].flatMap(([uuid, names]) =>
      names.includes(name) ? (registry.state.instances.get(uuid) ?? []) : [],
    );
    const clients = addressClientsOf(registry.state, own, { users, source });
    const key = keyOfAddress(address);
    return balancerSetup(
      { balancing, listen: own.addr, key, isInternal: true, clients, targetPorts },
      routes,
    );
  }

  #siteNames(): readonly string[] {
    const groups = this.#deps.registry.state.elasticClusters.values();
    return groups
      .filter(({ desiredState }) => desiredState?.https)
      .map(({ name }) => name)
      .toArray();
  }

  #listen(): string | null {
    return listenAddressOf(this.#deps.host.balancerOffer, ANY_HOSTS);
  }
}
