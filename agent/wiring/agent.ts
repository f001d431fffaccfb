import { join } from "node:path";

import type { Listeners } from "#agent/api/socket-listeners.ts";
import { Balancers } from "#agent/instances/balancers/host-balancers.ts";
import { BackupScheduler } from "#agent/cluster/backup/scheduler.ts";
import type { BootstrapDriver } from "#agent/cluster/bootstrap/bootstrap-driver.ts";
import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import type { DeclaredEngine } from "#shared/registry/records/member.ts";
import type { Config } from "#agent/config/config.ts";
import { InstanceManager } from "#agent/instances/instance-manager.ts";
import { addressOfMultiaddr } from "#agent/cluster/bootstrap/preflight/host-addresses.ts";
import { registryCheckHandler } from "#agent/jobs/registry-integrity-task.ts";
import { startClusterComponents, type ClusterComponents } from "./cluster.ts";
import { openHost, retiredPeer, type WiringContext, type Host } from "./host.ts";
import { beginCertificate, buildApi, socketsOf, type ApiComponents } from "./api.ts";
import { deletionHookHandler } from "#agent/jobs/elastic-deletion-webhook.ts";
import { HostTasks } from "#agent/jobs/host-task-dispatcher.ts";
import { lvmTaskHandlers } from "#agent/jobs/lvm-task-handlers.ts";
import { proxyMetrics } from "#agent/telemetry/metrics/proxy-metrics.ts";
import { instanceMetrics } from "#agent/telemetry/metrics/instance-metrics.ts";
import { TimingMetrics } from "#agent/telemetry/metrics/timing-metrics.ts";
import { resumeAfterRestart, publishHostState } from "./member.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { TaskHandler } from "#agent/ports/jobs.ts";
import type { RecentLog, Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { ProxyManager } from "#agent/databases/proxy/proxy-manager.ts";
import { HealthChecks } from "#agent/databases/discovery/load-balancer-health-endpoint.ts";
import { Sentinel } from "#agent/databases/discovery/sentinel-server.ts";
import { Services } from "#agent/services/service-manager.ts";
import { findPrivileged } from "#agent/host/supervision/root-helper-client.ts";
import { systemdStatusLine } from "#agent/host/systemd/status-line.ts";
import { Databases } from "#agent/databases/host-databases.ts";
import { ReplicaSetCreator } from "#agent/databases/tasks/provision-replica-set.ts";
import { isRestarting } from "#agent/host/systemd/restart-detection.ts";
import type { BootstrapState } from "#shared/cluster/bootstrap/state-machine.ts";
import type { MemberId } from "#shared/lib/ids.ts";

// Wake-ups dominate the cost of an idle agent. To keep that cost low:
// - Non-urgent timers fire together, on whole seconds.
// - A member that another protocol has just received a message from is not probed.
// - Child processes read slow facts and create certificates, because a thread's or module's memory is never released.
// - Full garbage collection runs only under low load, because a busy agent would lose compiled code.

const LEADER_TRANSFER_TIMEOUT_MS = 1500;
const DRAIN_TIMEOUT_MS = 2000;

export type BuildTaskHandlers = (deps: {
  readonly registry: Registry;
  readonly clock: Clock;
  readonly log: Log;
}) => readonly TaskHandler[];

export interface RunningAgent {
  /** URLs of the agent's REST API. */
  readonly urls: readonly string[];
  /**
   * Resolves when the agent must restart because the host left its cluster permanently or regained its databases. API
   * requests are then held until the restart.
   */
  readonly restartRequired: Promise<void>;
  /** Reloads the API certificate, which an operator may replace at runtime. Never rejects. */
  reload(): Promise<void>;
  /** Health check for the watchdog. Returns false if the agent should be restarted. */
  healthy(): boolean;
  summary(): string;
  /** Transfers leadership, drains requests, leaves the mesh, then closes the store. Call once. */
  stop(): Promise<void>;
  /**
   * Restarts the agent while its API stays open, with a new identity if `restartRequired` calls for one. Call once,
   * instead of `stop`.
   */
  restart(): Promise<RunningAgent>;
}

interface StartOptions {
  readonly log: Log;
  /** Recent log lines, served to operators on other hosts. */
  readonly logBuffer?: RecentLog;
  readonly previousListeners?: Listeners | null;
  readonly taskHandlers?: BuildTaskHandlers;
}

/**
 * Composition root: builds and starts all components of the agent. They are stopped in reverse order on shutdown or if
 * a later step fails. Rejects with `AppError` or `StoreDamaged` for errors that an operator can fix.
 */
export async function startAgent(config: Config, options: StartOptions): Promise<RunningAgent> {
  const { log, logBuffer = null, previousListeners = null, taskHandlers = () => [] } = options;
  await using stack = new AsyncDisposableStack();
  const part: WiringContext["part"] = (name) => log.child({ part: name });
  const base = { config, clock: new SystemClock(), stack, part, logBuffer, timings: new TimingMetrics() };

  const host = await openHost(base);
  const certificate = beginCertificate(base, host);
  const cluster = await startClusterComponents(base, host);
  let isRestartingInProcess = false;
  const databases = await openDatabases(base, cluster, async () => isRestartingInProcess || isRestarting());
  const services = await openServices(base, host, cluster, databases);
  const balancers = await openBalancers(base, cluster);
  const instances = await openInstances(base, cluster, balancers);
  const proxy = openProxy(base, cluster);
  const api = await buildApi(base, host, cluster, { services, certificate, instances, databases });

  // Resume the previous agent run's bootstrap and cluster membership before accepting any request.
  await resumeAfterRestart(host, cluster, api.bootstrap);
  // Start the mesh only once the cluster identity is known. Members that connect earlier are rejected and retry.
  await cluster.mesh.start();
  const { self, listeners } = api;
  await listeners.start(previousListeners);
  stack.defer(() =>
    isRestartingInProcess ? listeners.handOver(DRAIN_TIMEOUT_MS) : listeners.close(DRAIN_TIMEOUT_MS),
  );

  startBackupScheduler(base, cluster, api);
  const sentinel = openSentinel(base, cluster, api);
  services.start();
  startHostReporting(base, cluster, api, { host, databases, services, instances, sentinel, proxy });
  stack.defer(() => cluster.replica.transferLeadership(LEADER_TRANSFER_TIMEOUT_MS));
  await startWorkloads(base, cluster, { databases, instances, balancers, taskHandlers });
  await stack.use(sentinel).start();
  serveHealth(base, cluster, api, databases);
  stack.use(proxy).start();

  const running = stack.move();
  const restartRequired = Promise.race([untilRetired(api.bootstrap, self.peer), databases.hasInherited]);
  return {
    urls: self.apiUrls,
    restartRequired: restartRequired.then(() => listeners.hold()),
    reload: api.reload,
    healthy: () => !running.disposed && cluster.replica.healthy(),
    summary: () =>
      systemdStatusLine(self.apiUrls, cluster.replica.state.cluster?.name ?? null, cluster.replica.status()),
    stop: () => running.disposeAsync(),
    restart: async () => {
      isRestartingInProcess = true;
      await running.disposeAsync();
      try {
        return await startAgent(config, { ...options, previousListeners: listeners });
      } catch (error) {
        await listeners.close(0);
        throw error;
      }
    },
  };
}

function startHostReporting(
  { config, stack }: WiringContext,
  cluster: ClusterComponents,
  { self, departure, bootstrap, hostIssues }: ApiComponents,
  {
    host,
    databases,
    ...parts
  }: {
    readonly host: Host;
    readonly databases: Databases;
    readonly services: Services;
    readonly instances: InstanceManager;
    readonly sentinel: Sentinel;
    readonly proxy: ProxyManager;
  },
): void {
  const known = {
    ...cluster.deps,
    ...socketsOf(config),
    inventory: host.inventory,
    self,
    departure,
    hostIssues,
  };
  const declared = (): readonly DeclaredEngine[] => databases.declared;
  stack.use(
    publishHostState({ ...known, declared, installed: databases.installed, ...parts }, cluster, bootstrap),
  );
}

async function startWorkloads(
  { config, clock, stack, part }: WiringContext,
  { replica, mesh, logins, engines }: ClusterComponents,
  {
    databases,
    instances,
    balancers,
    taskHandlers,
  }: {
    readonly databases: Databases;
    readonly instances: InstanceManager;
    readonly balancers: Balancers | null;
    readonly taskHandlers: BuildTaskHandlers;
  },
): Promise<void> {
  stack.use(databases);
  await databases.start();
  await stack.use(instances).start();
  await stack.use(balancers)?.start();
  const parts = { registry: replica, clock, log: part("jobs") };
  const deletionHook = deletionHookHandler(parts, { allowed: config.senlin.webhooksTo });
  const lvm = lvmTaskHandlers({ privileged: await findPrivileged() });
  const databaseCreator = new ReplicaSetCreator({ registry: replica, logins, engines, clock });
  const own = [
    registryCheckHandler(parts),
    ...databases.taskHandlers,
    ...databaseCreator.taskHandlers,
    ...instances.taskHandlers,
    ...lvm,
    deletionHook,
  ];
  stack.use(new HostTasks(parts, { self: mesh.self, handlers: [...own, ...taskHandlers(parts)] })).start();
}

/** Opens this host's database subsystem without starting or touching any database. */
function openDatabases(
  { config, clock, part, timings }: WiringContext,
  { leaseManager, failsafeLeases, databaseBackups, engines, logins, replica, mesh }: ClusterComponents,
  willRestart: () => Promise<boolean>,
): Promise<Databases> {
  const deps = {
    registry: replica,
    leaseManager,
    self: mesh.self,
    reports: engines,
    failsafeLeases,
    backups: databaseBackups,
    clock,
    timings,
    log: part("engines"),
    openLogins: logins.open,
    willRestart,
  };
  const { dataDir, engines: settings, database } = config;
  return Databases.open(deps, { dataDir, engines: settings, ...database });
}

/** Opens this host's service monitoring without starting any checks. */
async function openServices(
  { config, clock, stack, part }: WiringContext,
  { uuid }: Host,
  { engines, replica, mesh }: ClusterComponents,
  { declared }: Databases,
): Promise<Services> {
  const deps = { registry: replica, engines, clock, log: part("services"), self: mesh.self };
  const { dataDir, services: configured, serviceDownMs: silentMs } = config;
  return stack.use(await Services.open(deps, { dataDir, uuid, configured, engines: declared, silentMs }));
}

/** Opens this host's load balancers for elastic clusters without starting them. */
function openBalancers(
  { config, clock, part }: WiringContext,
  { replica, membership, mesh }: ClusterComponents,
): Promise<Balancers | null> {
  const deps = { registry: replica, membership, clock, log: part("balancers"), self: mesh.self };
  return Balancers.open(deps, { listen: config.balancer, directory: join(config.dataDir, "balancers") });
}

/** Opens this host's instance subsystem without starting or touching any instance. */
async function openInstances(
  { config, clock, part, timings }: WiringContext,
  { replica, leaseManager, mesh }: ClusterComponents,
  balancers: Balancers | null,
): Promise<InstanceManager> {
  const deps = { registry: replica, leaseManager, clock, log: part("instances"), transport: mesh, timings };
  const { dataDir, instances, ganeti } = config;
  const balancer = balancers === null ? {} : { balancer: balancers.listen };
  const opened = await InstanceManager.open(deps, {
    dataDir,
    ...instances,
    secretPath: ganeti.domainSecret,
    ...balancer,
  });
  timings.add(instanceMetrics(() => opened.usage));
  return opened;
}

/** Creates the Sentinel server, through which Redis clients find the primary. Does not listen yet. */
function openSentinel(
  { config, clock, part }: WiringContext,
  { replica, membership, mesh, engines }: ClusterComponents,
  { self, onCertificate }: ApiComponents,
): Sentinel {
  const seen = { registry: replica, membership, reports: engines, self: mesh.self };
  const deps = { ...seen, clock, log: part("sentinel") };
  const reachedAt = () => self.meshAddrs.map(addressOfMultiaddr).find((address) => address !== null) ?? null;
  const sentinel = new Sentinel({ ...deps, reachedAt }, config.sentinel);
  onCertificate((tls) => sentinel.secure(tls));
  return sentinel;
}

/** Serves database health checks for load balancers as soon as this host has a database. */
function serveHealth(
  { config, clock, stack, part }: WiringContext,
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
  onCertificate((tls) => health.secure(tls));
  stack.use(databases.onFirstDatabase(() => health.start()));
}

/** Creates the proxy for replica set ports on this host. Opens no port yet. */
function openProxy(
  { config, clock, part, timings }: WiringContext,
  { replica, membership, mesh, logins }: ClusterComponents,
): ProxyManager {
  const { portListen: listen, endWithAgent } = config.database;
  const directory = join(config.dataDir, "forwarder");
  const seen = { registry: replica, membership, self: mesh.self };
  const deps = { ...seen, clock, log: part("forwarder"), openLogins: logins.open };
  const proxy = new ProxyManager(deps, { directory, listen, endWithAgent });
  timings.add(proxyMetrics(proxy));
  return proxy;
}

function startBackupScheduler(
  { config, clock, stack, part }: WiringContext,
  { replica, cluster, deps }: ClusterComponents,
  api: ApiComponents,
): void {
  const { bootstrap, backups } = api;
  const scheduler = new BackupScheduler(
    {
      backups,
      registry: replica,
      identity: () => (bootstrap.state.name === "completed" ? cluster.identity : null),
      clock,
      random: deps.random,
      log: part("backup"),
    },
    config.backup,
  );
  stack.use(scheduler).start();
}

/** Resolves when bootstrap is `idle` because this peer was permanently removed from its cluster. */
function untilRetired(bootstrap: BootstrapDriver, self: MemberId): Promise<void> {
  return new Promise((resolve) => {
    const check = (state: BootstrapState): void => {
      if (retiredPeer(state) === self) resolve();
    };
    bootstrap.onChange(check);
    check(bootstrap.state);
  });
}
