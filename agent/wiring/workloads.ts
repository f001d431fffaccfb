import { availableParallelism } from "node:os";
import { join } from "node:path";

import { Balancers } from "#agent/instances/balancers/host-balancers.ts";
import { beforeReleaseHandlers } from "#agent/instances/before-release-tasks.ts";
import { InstanceManager } from "#agent/instances/instance-manager.ts";
import { addressOfMultiaddr } from "#agent/cluster/bootstrap/preflight/host-addresses.ts";
import type { ClusterComponents } from "./cluster.ts";
import type { WiringContext, Host } from "./host.ts";
import { openStoreBackups, openStoreIncarnations } from "./registry-backups.ts";
import type { ApiComponents } from "./api.ts";
import { balancerMetrics } from "#agent/telemetry/metrics/balancer-metrics.ts";
import { tunnelPortAfter } from "#shared/model/agent-listeners.ts";
import { DEFAULT_THREADS_MAX } from "#shared/scaling-groups/haproxy/config.ts";
import { proxyMetrics } from "#agent/telemetry/metrics/proxy-metrics.ts";
import { instanceMetrics } from "#agent/telemetry/metrics/instance-metrics.ts";
import { KeptOutputs } from "#agent/telemetry/issues/kept-outputs.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { ProxyManager } from "#agent/databases/proxy/proxy-manager.ts";
import { findPrivileged } from "#agent/host/supervision/root-helper-client.ts";
import { HealthChecks } from "#agent/databases/discovery/load-balancer-health-endpoint.ts";
import { Sentinel } from "#agent/databases/discovery/sentinel-server.ts";
import { tcpCheck } from "#agent/services/checks/tcp.ts";
import { Services } from "#agent/services/service-manager.ts";
import { Databases } from "#agent/databases/host-databases.ts";
import { EnvironmentResolver } from "#agent/instances/environment-resolver.ts";
import { RegistryImages } from "#agent/instances/images/registry-images.ts";
import { agentListenersOf } from "#agent/config/agent-listeners.ts";
import type { Config } from "#agent/config/config.ts";
import { rootAccessOf } from "#agent/host/network/root-access.ts";
import { tunnelKeysOf } from "#agent/host/network/tunnel-key.ts";
import { WorkloadNetwork, type NetworkOptions } from "#agent/host/network/workload-network.ts";
import type { InstanceNetwork } from "#agent/ports/network.ts";
import type { ImageFiles } from "#agent/ports/images.ts";
import { replicaCertificates } from "#agent/api/tls/replica-certificates.ts";
import { InstanceHealthMonitor } from "#agent/services/instance-health-monitor.ts";
import { healthWaitHandler } from "#agent/instances/health-wait-task.ts";

/** Opens this host's database subsystem without starting or touching any database. */
export async function openDatabases(
  { settings, clock, part, timings }: WiringContext,
  {
    leaseManager,
    failsafeLeases,
    portProbes,
    databaseBackups,
    engines,
    logins,
    replica,
    mesh,
  }: ClusterComponents,
  { willRestart, files }: { readonly willRestart: () => Promise<boolean>; readonly files: ImageFiles },
): Promise<Databases> {
  const deps = {
    registry: replica,
    leaseManager,
    self: mesh.self,
    reports: engines,
    failsafeLeases,
    portProbes,
    datagramKey: logins.datagramKey,
    backups: databaseBackups,
    clock,
    timings,
    log: part("engines"),
    openLogins: logins.open,
    secrets: logins.secrets,
    certificates: replicaCertificates({ registry: replica, secrets: logins.secrets, clock }),
    files,
    willRestart,
  };
  const options = settings.options(({ dataDir, engines, database, mesh: { listen } }) => ({
    dataDir,
    engines,
    meshListen: listen,
    ...database,
  }));
  const databases = await Databases.open(deps, options);
  settings.watch(
    ({ database }) => database.backups,
    (backups) => databases.configureBackups(backups),
  );
  return databases;
}

/** Opens this host's service monitoring without starting any checks. */
export async function openServices(
  { config, settings, clock, stack, part }: WiringContext,
  { uuid }: Host,
  { engines, replica, mesh }: ClusterComponents,
  databases: Databases,
): Promise<Services> {
  const deps = { registry: replica, engines, clock, log: part("services"), self: mesh.self };
  const { dataDir, services: configured, serviceDownMs: silentMs } = config;
  const services = stack.use(
    await Services.open(deps, { dataDir, uuid, configured, engines: () => databases.declared, silentMs }),
  );
  settings.watch(
    ({ serviceDownMs }) => serviceDownMs,
    (ms) => services.setHeartbeatTimeout(ms),
  );
  return services;
}

/** Opens this host's load balancer without starting it. */
export async function openBalancers(
  { config, settings, clock, part, timings }: WiringContext,
  { replica, membership, mesh, openRequests, logins }: ClusterComponents,
  host: InstanceManager,
  network: InstanceNetwork,
): Promise<Balancers> {
  const deps = {
    host,
    network,
    registry: replica,
    membership,
    openRequests,
    secrets: logins.secrets,
    clock,
    log: part("balancers"),
    self: mesh.self,
  };
  // By default, the load balancer is reachable only where the API is.
  const hasIpv6 = config.api.listen.some((at) => at.type === "tcp" && at.address === "::");
  const options = settings.options(({ dataDir, balancing: { threads, ipv6, trusted } }) => ({
    directory: join(dataDir, "balancers"),
    threads: threads || Math.min(availableParallelism(), DEFAULT_THREADS_MAX),
    ipv6: hasIpv6 || ipv6 === "on" ? ipv6 : "off",
    trusted,
  }));
  const balancers = await Balancers.open(deps, options);
  settings.watch(
    ({ balancing }) => balancing,
    () => balancers.refresh(),
  );
  timings.add(balancerMetrics(() => balancers.traffic()));
  return balancers;
}

/** Opens this host's instance subsystem without starting or touching any instance. */
export async function openInstances(
  base: WiringContext,
  cluster: ClusterComponents,
  network: InstanceNetwork,
) {
  const { config, settings, clock, part, timings } = base;
  const { replica, leaseManager, membership, mesh, logins, withdrawals } = cluster;
  const common = { registry: replica, clock, log: part("instances"), transport: mesh, network };
  const ownAddress = (): string => replica.state.members.get(mesh.self)?.addr ?? "";
  const proxyAddress = (): string => proxyAddressOf(base, cluster);
  const archive = openStoreBackups(base, cluster, (file, signal): Promise<string> =>
    images.files.fetch(file, signal),
  );
  const images = new RegistryImages({ ...common, membership, archive }, config.dataDir);
  const keptOutputs = base.stack.use(
    new KeptOutputs({ ...common, self: mesh.self, privileged: findPrivileged }, config),
  );
  await keptOutputs.start();
  const deps = {
    ...common,
    keepOutput: (instance: Instance) => keptOutputs.keep(instance),
    membership,
    leaseManager,
    withdrawals,
    timings,
    images,
    cipher: logins.cipher,
    awaitKey: logins.awaitKey,
    environment: new EnvironmentResolver({
      ...common,
      secrets: logins.secrets,
      openLogins: logins.open,
      proxyAddress,
      ownAddress,
    }),
  };
  const apiAddresses = config.api.listen.flatMap((at) => (at.type === "tcp" ? at.address : []));
  const options = settings.options(({ dataDir, instances, ganeti, database, mesh: { listen } }) => ({
    dataDir,
    backups: database.backups,
    ...instances,
    trialAddress: instances.isTrial ? listen[0]?.address : undefined,
    exportRefusal: instances.exportRefusal ?? null,
    secretPath: ganeti.domainSecret,
    balancers: { setting: config.balancer, apiAddresses },
  }));
  const opened = await InstanceManager.open(deps, options);
  settings.watch(
    ({ database }) => database.backups,
    (backups) => opened.backups.configure(backups),
  );
  opened.backups.limitPause(settings.config.instances.backupPauseS);
  settings.watch(
    ({ instances }) => instances.backupPauseS,
    (seconds) => opened.backups.limitPause(seconds),
  );
  timings.add(instanceMetrics(() => opened.usage));
  const reports = new InstanceHealthMonitor({
    ...common,
    instances: opened,
    inside: opened.insideChecks,
    wasPaused: (uuid, sinceMs) => opened.backups.wasPaused(uuid, sinceMs),
    self: mesh.self,
  });
  const releaseTasks = beforeReleaseHandlers({
    ...common,
    membership,
    proxyAddress,
    instances: opened,
    self: mesh.self,
    probe: ({ address: host, port }, signal) =>
      tcpCheck({ host, port, isForwarded: true })({ signal, begin: () => {} }),
  });
  return {
    instances: opened,
    reports,
    releaseTasks: [...releaseTasks, healthWaitHandler({ ...common, membership })],
    images,
    keptOutputs,
    imageFiles: images.files,
    storeBackups: archive,
    storeIncarnations: openStoreIncarnations(base, cluster),
  };
}

/** Returns the address at which this host's instances reach its database proxy. */
function proxyAddressOf({ settings }: WiringContext, { replica, mesh }: ClusterComponents): string {
  const [own, listen] = [
    replica.state.members.get(mesh.self)?.addr ?? "",
    settings.config.database.portListen,
  ];
  return listen.some((one) => [own, "0.0.0.0", "::"].includes(one)) ? own : (listen[0] ?? own);
}

/** Creates this host's part of the workloads' network. Changes no rule yet. */
export async function openNetwork(
  base: WiringContext,
  { inventory, key }: Host,
  cluster: ClusterComponents,
): Promise<WorkloadNetwork> {
  const [{ config, settings, clock, part }, { replica: registry, membership, mesh }] = [base, cluster];
  const select = (current: Config): NetworkOptions => {
    const { admitted: networks, range, hasDirectDatabases, privateListeners } = current.network;
    const listeners = Object.groupBy(agentListenersOf(current), ({ setting }) =>
      privateListeners.includes(setting) ? "private" : "open",
    );
    const portsOf = (some: typeof listeners.open = []): number[] => [
      ...new Set(some.map(({ port }) => port)),
    ];
    return {
      networks,
      range,
      hasDirectDatabases,
      agentPorts: portsOf(listeners.open),
      discoveryPorts: portsOf(listeners.private),
      tunnelPort: tunnelPortAfter(current.mesh.listen[0]?.port),
      hasPrivateProxyPorts: current.database.isPortListenDefault,
      file: join(current.dataDir, "network.json"),
    };
  };
  const deps = {
    registry,
    membership,
    inventory,
    root: rootAccessOf(await findPrivileged(), join(config.dataDir, "network")),
    keys: tunnelKeysOf(key.privateKey.raw),
    proxyAddress: () => proxyAddressOf(base, cluster),
    clock,
    log: part("network"),
    self: mesh.self,
  };
  const network = new WorkloadNetwork(deps, settings.options(select));
  settings.watch(select, () => network.refresh());
  return network;
}

/** Creates the Sentinel server, through which Redis clients find the primary. Does not listen yet. */
export function openSentinel(
  { config, settings, clock, part }: WiringContext,
  { replica, membership, mesh, engines }: ClusterComponents,
  { self, onCertificate }: ApiComponents,
): Sentinel {
  const seen = { registry: replica, membership, reports: engines, self: mesh.self };
  const deps = { ...seen, clock, log: part("sentinel") };
  const reachedAt = () => self.meshAddrs.map(addressOfMultiaddr).find((address) => address !== null) ?? null;
  const sentinel = new Sentinel({ ...deps, reachedAt }, config.sentinel);
  onCertificate((tls) => sentinel.secure(tls));
  settings.watch(
    (current) => current.sentinel,
    (options) => void sentinel.configure(options),
  );
  return sentinel;
}

/** Serves database health checks for load balancers as soon as this host has a database. */
export function serveHealth(
  { config, settings, clock, stack, part }: WiringContext,
  { replica, membership, mesh, engines }: ClusterComponents,
  { onCertificate }: ApiComponents,
  databases: Databases,
): void {
  const deps = {
    registry: replica,
    membership,
    reports: engines,
    clock,
    log: part("health"),
    self: mesh.self,
  };
  const health = stack.use(new HealthChecks(deps, { listen: config.database.healthListen }));
  settings.watch(
    ({ database }) => database.healthListen,
    (listen) => void health.moveTo(listen),
  );
  onCertificate((tls) => health.secure(tls));
  stack.use(databases.onFirstDatabase(() => health.start()));
}

/** Creates the proxy for replica set ports on this host. Opens no port yet. */
export async function openProxy(
  { config, settings, clock, part, timings }: WiringContext,
  { replica, membership, mesh, logins }: ClusterComponents,
): Promise<ProxyManager> {
  const directory = join(config.dataDir, "forwarder");
  const seen = { registry: replica, membership, self: mesh.self };
  const deps = {
    ...seen,
    clock,
    log: part("forwarder"),
    openLogins: logins.open,
    datagramKey: logins.datagramKey,
    privileged: await findPrivileged(),
  };
  const options = settings.options(({ database }) => ({
    ...database,
    directory,
    listen: database.portListen,
  }));
  const proxy = new ProxyManager(deps, options);
  settings.watch(
    ({ database }) => [database.portListen, database.isPortListenDefault],
    () => proxy.refresh(),
  );
  timings.add(proxyMetrics(proxy));
  return proxy;
}
