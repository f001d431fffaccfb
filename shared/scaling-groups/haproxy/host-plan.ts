import {
  addressRoutesOf,
  routesOfTarget,
  type AddressClients,
} from "#shared/scaling-groups/address-balancers.ts";
import { isAwaited } from "#shared/scaling-groups/awaited-backends.ts";
import { balancerSpecFor } from "#shared/scaling-groups/balancer-backends.ts";
import {
  ANY_HOSTS,
  balancerBindingOf,
  listenAddressOf,
  type BalancerOffer,
} from "#shared/scaling-groups/balancer-hosts.ts";
import { groupOnPort } from "#shared/scaling-groups/effective-policies.ts";
import type { ClusterView } from "#shared/instances/cluster-view.ts";
import { requestedPortOf } from "#shared/instances/fixed-ports.ts";
import { byText } from "#shared/lib/canonical-json.ts";
import { HTTP_PORT, HTTPS_PORT, namesOf } from "#shared/model/https.ts";
import { lacksIpv6 } from "#shared/registry/level-6/readers.ts";
import { addressOfGroup, addressTargetOf } from "#shared/registry/queries/addresses.ts";
import { instancesOn } from "#shared/registry/queries/host-load.ts";
import { publishedPortsOf } from "#shared/registry/queries/publications.ts";
import { isReconciled } from "#shared/registry/queries/reconciled-groups.ts";
import { certificateSourcesOf, type Site } from "#shared/registry/queries/sites.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { Member } from "#shared/registry/records/member.ts";
import { PLAIN_UUID } from "#shared/registry/records/shared-field-schemas.ts";
import type { Bind, Frontend, HaproxyPlan, Pool } from "./config.ts";
import { poolSection } from "./pool-settings.ts";
import { addressFrontend, addressPools, poolOfAddress, poolOfPort, portFrontend } from "./port-frontends.ts";
import {
  HTTP_FRONTEND_NAME,
  httpFrontend,
  httpsFrontend,
  poolOfSite,
  type SiteListener,
} from "./site-frontends.ts";

const SITE_TIMEOUT_MS = 600_000;

export interface HostSettings {
  readonly threads: number;
  /** The networks of `trusted_proxies`. */
  readonly trusted: readonly string[];
  /** Which workloads get an IPv6 listener beside the default one at all IPv4 addresses. `new` omits those with `isIpv4Only`. */
  readonly ipv6: "new" | "on" | "off";
}

export interface Host extends HostSettings {
  readonly member: Member;
  readonly offer: BalancerOffer;
  /** The addresses that the host serves, each with its clients. */
  readonly addresses: ReadonlyMap<string, AddressClients>;
  readonly sites: readonly Site[];
  /** The usable certificates, by host name. */
  readonly certificates: ReadonlyMap<string, { readonly fingerprint: string }>;
  readonly thumbprint: string | null;
}

type Workload = { readonly group: ScalingGroup } | { readonly instance: Instance };

interface Part {
  readonly frontends: readonly Frontend[];
  readonly pools: readonly Pool[];
}

/** Returns what a host that offers a load balancer must run. It has no pools if there is nothing to serve. */
export function planHaproxy(view: ClusterView, host: Host): HaproxyPlan {
  // An ID becomes part of the configuration, and a member could have written anything to the registry.
  const sites = host.sites.filter(({ id }) => PLAIN_UUID.test(id));
  const parts = [...portParts(view, host), ...addressParts(view, host), sitesPart(view, { ...host, sites })];
  return {
    threads: host.threads,
    frontends: parts.flatMap(({ frontends }) => frontends).toSorted((a, b) => byText(a.name, b.name)),
    pools: parts.flatMap(({ pools }) => pools).toSorted((a, b) => byText(a.name, b.name)),
    fingerprints: [...host.certificates.values()].map(({ fingerprint }) => fingerprint),
  };
}

/** Returns a test of whether a pool leads to a group's instances. */
export function poolsOfGroup(registry: ClusterView["registry"], id: string): (pool: string) => boolean {
  const group = registry.scalingGroups.get(id);
  const address = group && addressOfGroup(registry, group);
  const names = [poolOfPort(id), poolOfSite({ id }), ...(address ? [poolOfAddress(address.port)] : [])];
  return (pool) => names.some((name) => pool === name || pool.startsWith(`${name}-`));
}

function portParts(view: ClusterView, host: Host): readonly Part[] {
  return [...view.registry.scalingGroups.values()].flatMap((group) => {
    const address = listenAddressOf(host.offer, balancerBindingOf(group));
    const spec =
      address === null || !PLAIN_UUID.test(group.id) ? null : balancerSpecFor(view, host.member.peer, group);
    if (address === null || spec === null) return [];
    const [{ balancing, backends }, name] = [spec, poolOfPort(group.id)];
    const { port } = balancing;
    const binds = [{ address, port }, ...(hasIpv6(view, host, { group }) ? [ipv6Bind(port)] : [])];
    const pool: Pool = {
      name,
      entrance: "port",
      workload: workloadOf({ group }),
      ...poolSection(balancing, group.id),
      size: group.desired,
      routes: { backends, isAwaited: isReconciled(group) && isAwaited(view, { group }) },
    };
    return { frontends: [portFrontend(name, balancing, { binds, trusted: host.trusted })], pools: [pool] };
  });
}

function addressParts(view: ClusterView, { addresses, member, trusted }: Host): readonly Part[] {
  return [...addresses].flatMap(([name, clients]) => {
    const { port } = view.registry.addresses.get(name) ?? {};
    if (port === undefined) return [];
    const target = addressTargetOf(view.registry, name);
    const routes = addressRoutesOf(view, target);
    const workload = target === null ? { id: null, name } : workloadOf(target);
    return {
      frontends: [addressFrontend({ address: member.addr, port }, routes, clients)],
      pools: addressPools(port, workload, routes, clients.admitsAll ? [...clients.own, ...trusted] : null),
    };
  });
}

function sitesPart(view: ClusterView, host: Host): Part {
  const { sites, certificates, trusted, thumbprint } = host;
  const address = listenAddressOf(host.offer, ANY_HOSTS) ?? "";
  const dualStack = sites.filter(({ target }) => hasIpv6(view, host, target));
  const listenersAt = (name: string, port: number) => [
    { name, bind: { address, port }, sites },
    { name: `${name}-ipv6`, bind: ipv6Bind(port), sites: dualStack },
  ];
  const certifiedOf = (listener: SiteListener): readonly string[] =>
    [...new Set(listener.sites.flatMap(({ https }) => namesOf(https)))].filter((name) =>
      certificates.has(name),
    );
  const secure = listenersAt("https", HTTPS_PORT).filter((one) => certifiedOf(one).length > 0);
  const sources = certificateSourcesOf(sites);
  const needsHttp = ({ https }: Site): boolean =>
    https.redirect === true || namesOf(https).some((name) => sources.get(name) === null);
  const plain = listenersAt(HTTP_FRONTEND_NAME, HTTP_PORT).filter((one) => one.sites.some(needsHttp));
  return {
    frontends: [
      ...secure.map((one) => httpsFrontend(one, certifiedOf(one), trusted)),
      ...(plain.length === 0 || isHttpPortTaken(view, host)
        ? []
        : plain.map((one) => httpFrontend(one, thumbprint))),
    ],
    pools: sites.map((site) => sitePool(view, site)),
  };
}

function sitePool(view: ClusterView, site: Site): Pool {
  const { monitor, size, routes } = routesOfTarget(view, site.target);
  const settings = {
    isHttp: true,
    nodeMs: SITE_TIMEOUT_MS,
    method: "roundrobin",
    cookie: null,
    monitor,
  } as const;
  const workload = workloadOf(site.target);
  return { name: poolOfSite(site), entrance: "https", workload, ...poolSection(settings), size, routes };
}

/** A workload that has asked for port 80 keeps it, also while it restarts. */
function isHttpPortTaken({ registry }: ClusterView, { member }: Host): boolean {
  return (
    groupOnPort(registry, HTTP_PORT) !== undefined ||
    publishedPortsOf(registry).has(`${HTTP_PORT}/tcp`) ||
    instancesOn(registry, member.peer).instances.some((one) => requestedPortOf(one) === HTTP_PORT)
  );
}

function hasIpv6({ registry }: ClusterView, { offer, ipv6 }: Host, target: Workload): boolean {
  if (offer.defaultBalancer !== "0.0.0.0" || ipv6 === "off") return false;
  const workload = "group" in target ? target.group : target.instance;
  return ipv6 === "on" || !(workload.isIpv4Only ?? lacksIpv6(registry, workload));
}

const ipv6Bind = (port: number): Bind => ({ address: "::", port, isIpv6Only: true });

function workloadOf(target: Workload): Pool["workload"] {
  return "group" in target
    ? { id: target.group.id, name: target.group.name }
    : { id: target.instance.uuid, name: target.instance.name };
}
