import { sourceAddressFor } from "#agent/lib/source-address.ts";
import type { Secrets } from "#agent/ports/database-logins.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Membership } from "#agent/ports/membership.ts";
import type { InstanceNetwork } from "#agent/ports/network.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { addressClientsOf } from "#shared/scaling-groups/address-balancers.ts";
import { ANY_HOSTS, listenAddressOf, type BalancerOffer } from "#shared/scaling-groups/balancer-hosts.ts";
import { planHaproxy, type Host, type HostSettings } from "#shared/scaling-groups/haproxy/host-plan.ts";
import { certificateFileOf } from "#shared/scaling-groups/haproxy/site-frontends.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { INSTANCE_KINDS } from "#shared/model/instance-reports.ts";
import { assignedHostOf } from "#shared/registry/queries/instances.ts";
import { challengeThumbprintOf } from "#shared/registry/queries/site-certificates.ts";
import { sitesOf } from "#shared/registry/queries/sites.ts";
import { targetsOf } from "#shared/registry/queries/workload-references.ts";
import type { Member } from "#shared/registry/records/member.ts";
import { isRefusedByHaproxy } from "./haproxy-trial.ts";
import type { HaproxySetup } from "./haproxy.ts";
import { SiteCertificates } from "./site-certificates.ts";

export interface DesiredSetupDeps {
  readonly registry: Pick<Registry, "state">;
  readonly membership: Pick<Membership, "view">;
  readonly secrets: Pick<Secrets, "open">;
  readonly log: Log;
  readonly self: MemberId;
  readonly host: { readonly balancerOffer: BalancerOffer };
  readonly network?: Pick<InstanceNetwork, "subnet">;
}

/** The settings may change at any time. */
export interface BalancerOptions extends HostSettings {
  /** The directory that holds HAProxy's. */
  readonly directory: string;
}

/** Gathers the facts from which `planHaproxy` decides what this host's load balancer runs. */
export class DesiredSetup {
  readonly #deps: DesiredSetupDeps;
  readonly #options: BalancerOptions;
  readonly #certificates: SiteCertificates;
  /** The addresses that this host's instances use, by instance. */
  readonly #used = new Map<string, readonly string[]>();
  /** The same for the VMs of other hosts. */
  readonly #usedByVms = new Map<string, readonly string[]>();

  constructor(deps: DesiredSetupDeps, options: BalancerOptions) {
    this.#deps = deps;
    this.#options = options;
    const isRefused = (pem: string) => isRefusedByHaproxy(options.directory, pem);
    this.#certificates = new SiteCertificates({ ...deps, isRefused }, options);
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

  /** Returns null if there is nothing to serve. */
  async setup(): Promise<(HaproxySetup & Pick<Host, "thumbprint">) | null> {
    const { registry, membership, self, host } = this.#deps;
    const [member, offer] = [registry.state.members.get(self), host.balancerOffer];
    if (member === undefined || listenAddressOf(offer, ANY_HOSTS) === null) return null;
    const sites = sitesOf(registry.state);
    const certificates = await this.#certificates.of(sites);
    const addresses = await this.#addresses(member);
    const thumbprint = challengeThumbprintOf(registry.state);
    const { threads, trusted, ipv6 } = this.#options;
    const facts = { threads, trusted, ipv6, member, offer, addresses, sites, certificates, thumbprint };
    const plan = planHaproxy({ registry: registry.state, membership }, facts);
    const pems = certificates.entries().map(([name, { pem }]) => [certificateFileOf(name), pem] as const);
    return plan.pools.length === 0 ? null : { plan, certificates: Object.fromEntries(pems), thumbprint };
  }

  async #addresses(own: Member): Promise<Host["addresses"]> {
    const names = new Set([...this.#used.values()].flat());
    if (names.size === 0) return new Map();
    // Local connections to a secondary address come from its NIC's primary one.
    const source = (await sourceAddressFor(own.addr)) ?? own.addr;
    const { state } = this.#deps.registry;
    const uses = [...this.#used, ...this.#usedByVms].flatMap(([uuid, used]) =>
      used.map((name) => ({ uuid, name })),
    );
    const usesByName = Map.groupBy(uses, ({ name }) => name);
    const clientsOf = (name: string) => {
      const users = (usesByName.get(name) ?? []).flatMap(({ uuid }) => state.instances.get(uuid) ?? []);
      return addressClientsOf(state, own, { users, source, subnet: this.#deps.network?.subnet ?? null });
    };
    return new Map(names.values().map((name) => [name, clientsOf(name)]));
  }
}
