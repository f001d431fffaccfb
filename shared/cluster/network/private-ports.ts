import { freePorts, NODE_PORTS } from "#shared/databases/plans/port-allocation.ts";
import { privatePortsOf } from "#shared/databases/proxy/private-ports.ts";
import { APPLICATION_RANGES, fixedPortOf, INSTANCE_PORTS } from "#shared/instances/fixed-ports.ts";
import { HTTP_PORT, HTTPS_PORT } from "#shared/model/https.ts";
import type { PortRange } from "#shared/model/network-plan.ts";
import { defineIndex } from "#shared/lib/indexed-map.ts";
import { claimedNodePorts, claimedPorts } from "#shared/registry/queries/database-claims.ts";
import { databaseNamed, databases } from "#shared/registry/queries/databases.ts";
import { assignedHostOf } from "#shared/registry/queries/instances.ts";
import { sitesOf } from "#shared/registry/queries/sites.ts";
import { targetsOf } from "#shared/registry/queries/workload-references.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { balancerOf } from "#shared/scaling-groups/health-check.ts";
import { rangesOf } from "./port-ranges.ts";

// Which TCP ports of a host are private, which are published, and which the hosts reach through the tunnel.

type State = Readonly<RegistryState>;

/**
 * How many unused replica ports are private, so that a rule precedes its replica. The rest of their range stays open,
 * because other programs use it, such as an SSH server on 22222.
 */
const SPARE_REPLICA_PORTS = 100;
const UNPRIVILEGED_PORT_MIN = 1024;

export interface PortFacts {
  /** The ports of listeners that stay open: the agent's, and other programs' in muster's ranges. */
  readonly openPorts: readonly number[];
  /** The ports of Sentinel and of the databases' health checks, unless a setting says where they listen. */
  readonly discoveryPorts: readonly number[];
  /** False if the host's `database.port_listen` publishes all proxy ports. */
  readonly hasPrivateProxyPorts: boolean;
  /** The setting `database_network` is `direct`. */
  readonly hasDirectDatabases: boolean;
}

const withFixedPort = defineIndex((one: Instance) => (fixedPortOf(one) === null ? [] : ["fixed"]));

/** Returns the ports of `params.port`, each of which is open on one host. */
export function fixedPortsOf({ instances }: State): { readonly peer: string; readonly port: number }[] {
  return [...withFixedPort(instances).get("fixed")].map((one) => ({
    peer: assignedHostOf(one) ?? "",
    port: fixedPortOf(one) ?? 0,
  }));
}

/** Returns the ports that users have opened on all hosts, other than with `publish`. */
export function publicPortsOf(registry: State): number[] {
  const privatePorts = new Set(privatePortsOf(registry));
  const ports = [
    ...registry.scalingGroups.values().map((group) => balancerOf(registry, group)?.port),
    ...databases(registry).flatMap(({ port, readPort }) => [port, readPort]),
    ...(sitesOf(registry).length > 0 ? [HTTP_PORT, HTTPS_PORT] : []),
  ];
  return [...new Set(ports)]
    .flatMap((port) => (port && !privatePorts.has(port) ? port : []))
    .toSorted((a, b) => a - b);
}

/** Returns the ports of the host's database proxy and load balancer that an instance names. */
export function namedPortsOf(registry: State, instance: Instance): number[] {
  const targets = targetsOf(registry, instance);
  return [
    ...targets.addresses.flatMap((name) => registry.addresses.get(name)?.port ?? []),
    ...targets.databases.flatMap((name) => databaseNamed(registry, name)?.port ?? []),
  ];
}

/** @param published The ports that users have opened on this host. */
export function privateRangesOf(
  registry: State,
  facts: PortFacts,
  replicaPorts: readonly number[],
  published: readonly number[],
): PortRange[] {
  const proxied = facts.hasPrivateProxyPorts ? privatePortsOf(registry) : [];
  const ports = [
    // A declared replica listens where its host's settings say, and has clients of its own.
    ...replicaPorts.filter((port) => port >= NODE_PORTS.first && port <= NODE_PORTS.last),
    ...registry.addresses.values().map(({ port }) => port),
    ...proxied,
    ...facts.discoveryPorts,
  ];
  return rangesOf(
    [INSTANCE_PORTS, ...ports.filter((port) => port >= UNPRIVILEGED_PORT_MIN)],
    [...published, ...facts.openPorts],
  );
}

/** Returns the ports of all replicas, including those that a host's settings declare. */
export function replicaPortsOf(registry: State): number[] {
  const used = claimedNodePorts(registry);
  return [
    ...used.values().filter((port) => port > 0),
    ...freePorts(used, NODE_PORTS).take(SPARE_REPLICA_PORTS),
  ];
}

/** Returns the ports between the hosts that use the tunnel. Other programs' ports do not come to depend on it. */
export function tunneledRangesOf(
  registry: State,
  { discoveryPorts, hasDirectDatabases }: PortFacts,
  replicaPorts: readonly number[],
): PortRange[] {
  return rangesOf(
    [
      ...APPLICATION_RANGES,
      ...fixedPortsOf(registry).map(({ port }) => port),
      ...claimedPorts(registry),
      ...discoveryPorts,
      ...replicaPorts,
    ],
    hasDirectDatabases ? replicaPorts : [],
  );
}
