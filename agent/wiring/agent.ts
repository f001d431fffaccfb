import type { Listeners } from "#agent/api/socket-listeners.ts";
import { balancerWaitHandler } from "#agent/instances/balancers/balancer-wait-task.ts";
import type { Balancers } from "#agent/instances/balancers/host-balancers.ts";
import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import type { DeclaredEngine } from "#shared/registry/records/member.ts";
import { agentListenersOf } from "#agent/config/agent-listeners.ts";
import type { Config } from "#agent/config/config.ts";
import { LiveSettings } from "#agent/config/live-settings.ts";
import type { LocalSettings } from "#agent/config/raw-settings.ts";
import type { InstanceManager } from "#agent/instances/instance-manager.ts";
import { registryCheckHandler } from "#agent/jobs/registry-integrity-task.ts";
import { startClusterComponents, type ClusterComponents } from "./cluster.ts";
import { openHost, type WiringContext, type Host } from "./host.ts";
import { beginCertificate, buildApi, socketsOf, type ApiComponents } from "./api.ts";
import { deletionHookHandler } from "#agent/jobs/deletion-webhook.ts";
import { HostTasks } from "#agent/jobs/host-task-dispatcher.ts";
import { lvmTaskHandlers } from "#agent/jobs/lvm-task-handlers.ts";
import { TimingMetrics } from "#agent/telemetry/metrics/timing-metrics.ts";
import { resumeAfterRestart, publishHostState } from "./member.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { TaskHandler } from "#agent/ports/jobs.ts";
import type { RecentLog, Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { ProxyManager } from "#agent/databases/proxy/proxy-manager.ts";
import type { Sentinel } from "#agent/databases/discovery/sentinel-server.ts";
import type { Services } from "#agent/services/service-manager.ts";
import { findPrivileged } from "#agent/host/supervision/root-helper-client.ts";
import { systemdStatusLine } from "#agent/host/systemd/status-line.ts";
import type { Databases } from "#agent/databases/host-databases.ts";
import { ReplicaSetCreator } from "#agent/databases/tasks/provision-replica-set.ts";
import type { WorkloadNetwork } from "#agent/host/network/workload-network.ts";
import { HostShutdown } from "#agent/host/systemd/host-shutdown.ts";
import { isHostShutdown, type StopCause } from "#agent/host/systemd/stop-cause.ts";
import { isMember } from "#shared/cluster/bootstrap/state-machine.ts";
import { startRegistryBackups, startStoreReporter } from "./registry-backups.ts";
import { startBoundingData } from "./bounded-data.ts";
import { startReplacedFileMonitor } from "./replaced-files.ts";
import { restartTriggers } from "./restart-triggers.ts";
import {
  openBalancers,
  openDatabases,
  openInstances,
  openNetwork,
  openProxy,
  openSentinel,
  openServices,
  serveHealth,
} from "./workloads.ts";
import type { InstanceHealthMonitor } from "#agent/services/instance-health-monitor.ts";
import type { LocalBackupStore } from "#agent/ports/backup-store.ts";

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
   * Resolves when the agent must restart: for a job, because the host entered or left a cluster, or because it regained
   * its databases. API requests are then held until the restart.
   */
  readonly restartRequired: Promise<void>;
  /** Resolves when a job asks for a new process, because this one runs replaced files. */
  readonly newProcessRequired: Promise<void>;
  /** Reloads the API certificate and the settings file. Never rejects. */
  reload(): Promise<void>;
  /** Health check for the watchdog. Returns false if the agent should be restarted. */
  healthy(): boolean;
  summary(): string;
  /**
   * Transfers leadership, drains requests, leaves the mesh, then closes the store. If the whole host shuts down, its
   * roles and traffic move away first. Call once.
   */
  stop(cause?: StopCause): Promise<void>;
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
  readonly configureLog?: (options: Config["log"]) => Promise<void>;
  readonly taskHandlers?: BuildTaskHandlers;
}

/** What an agent hands to its successor in the same process. */
interface Handover {
  readonly listeners: Listeners;
  /** The job that requested the restart. */
  readonly job: number | null;
}

export async function startAgent(local: LocalSettings, options: StartOptions): Promise<RunningAgent> {
  return build(await LiveSettings.open({ log: options.log.child({ part: "settings" }) }, local), options);
}

/**
 * Composition root: builds and starts all components of the agent. They are stopped in reverse order on shutdown or if
 * a later step fails. Rejects with `AppError` or `StoreDamaged` for errors that an operator can fix.
 */
async function build(settings: LiveSettings, options: StartOptions, from?: Handover): Promise<RunningAgent> {
  await using stack = new AsyncDisposableStack();
  const base = await openContext(settings, options, stack);
  const host = await openHost(base);
  const certificate = beginCertificate(base, host);
  const cluster = await startClusterComponents(base, host);
  let ending: StopCause | "in_process" = "stop";
  const willRestart = async () => ending === "in_process" || ending === "restart";
  const network = stack.use(await openNetwork(base, host, cluster));
  const { instances, reports, ...files } = await openInstances(base, cluster, network);
  const balancers = await openBalancers(base, cluster, instances, network);
  const databases = await openDatabases(base, cluster, { willRestart, files: files.imageFiles });
  const services = await openServices(base, host, cluster, databases);
  const proxy = await openProxy(base, cluster);
  const bounded = startBoundingData(base, cluster, { instances, databases }, files.imageFiles);
  const served = { ...files, ...bounded, services, certificate, instances, reports, databases, network };
  const updates = startReplacedFileMonitor(base, cluster, { databases, instances, balancers, proxy });
  const api = await buildApi(base, host, cluster, { ...served, balancers, outdated: updates.monitor });

  // Resume the previous agent run's bootstrap and cluster membership before accepting any request.
  await resumeAfterRestart(host, cluster, api.bootstrap);
  // Start the mesh only once the cluster identity is known. Members that connect earlier are rejected and retry.
  await cluster.mesh.start();
  const { self, listeners } = api;
  await listeners.start(from?.listeners ?? null);
  stack.defer(() => listeners[ending === "in_process" ? "handOver" : "close"](DRAIN_TIMEOUT_MS));

  startRegistryBackups(base, cluster, api, files.storeBackups);
  const parts = { host, databases, services, reports, proxy, sentinel: openSentinel(base, cluster, api) };
  const shutdown = buildHostShutdown(base, cluster, databases, instances);
  startHostReporting(base, cluster, api, { ...parts, shutdown, backupStore: startStoreReporter(base) });
  stack.defer(() => cluster.replica.transferLeadership(LEADER_TRANSFER_TIMEOUT_MS));
  const restart = restartTriggers(base, cluster, api.bootstrap, from?.job ?? null, updates.isAgentOutdated);
  await startWorkloads(base, cluster, api, { ...options, ...served, balancers, updates, restart });
  await startDatabaseAccess(base, cluster, api, parts);
  stack.use(cluster.settingsReconciler).start({ isMember: isMember(api.bootstrap.state) });

  const running = stack.move();
  return {
    urls: self.apiUrls,
    restartRequired: Promise.race([restart.required, databases.hasInherited]).then(() => listeners.hold()),
    newProcessRequired: restart.newProcessRequired,
    reload: () => cluster.settingsReconciler.reload().then(api.reload),
    healthy: () => !running.disposed && cluster.replica.healthy(),
    summary: () => summaryOf(self.apiUrls, cluster.replica),
    stop: async (cause = "stop") => {
      ending = cause;
      if (isHostShutdown(cause)) await shutdown.prepare({ isReboot: cause === "reboot" });
      await running.disposeAsync();
    },
    restart: async () => {
      ending = "in_process";
      await running.disposeAsync();
      return rebuild(settings, options, { listeners, job: restart.job() });
    },
  };
}

/** Builds an agent's successor in the same process. If that fails, the API's listeners are closed. */
function rebuild(settings: LiveSettings, options: StartOptions, from: Handover): Promise<RunningAgent> {
  settings.prepareRestart();
  return build(settings, options, from).catch(async (error: unknown) => {
    await from.listeners.close(0);
    throw error;
  });
}

function summaryOf(urls: readonly string[], registry: Registry): string {
  return systemdStatusLine(urls, registry.state.cluster?.name ?? null, registry.status());
}

async function openContext(
  settings: LiveSettings,
  { log, logBuffer, configureLog }: StartOptions,
  stack: AsyncDisposableStack,
): Promise<WiringContext> {
  const { config } = settings;
  await configureLog?.(config.log);
  settings.watch(
    (current) => current.log,
    (next) =>
      void configureLog?.(next).catch((err: unknown) => log.warn({ err }, "failed to change the log format")),
  );
  const part: WiringContext["part"] = (name) => log.child({ part: name });
  return {
    config,
    settings,
    clock: new SystemClock(),
    stack,
    part,
    logBuffer: logBuffer ?? null,
    timings: new TimingMetrics(),
  };
}

function buildHostShutdown(
  { clock, part }: WiringContext,
  { replica, membership, mesh, withdrawals }: ClusterComponents,
  databases: Databases,
  instances: Pick<InstanceManager, "hold">,
): HostShutdown {
  return new HostShutdown({
    registry: replica,
    membership,
    clock,
    log: part("shutdown"),
    self: mesh.self,
    handOverPrimaries: (isStaying, signal) => databases.handOverPrimaries(isStaying, signal),
    stopInstance: (uuid, signal) => instances.hold(uuid, signal),
    withdrawals,
  });
}

function startHostReporting(
  { config, settings, stack }: WiringContext,
  cluster: ClusterComponents,
  { self, departure, bootstrap, hostIssues }: ApiComponents,
  {
    host,
    databases,
    reports,
    ...parts
  }: {
    readonly host: Host;
    readonly databases: Databases;
    readonly services: Services;
    readonly reports: InstanceHealthMonitor;
    readonly sentinel: Sentinel;
    readonly proxy: ProxyManager;
    readonly shutdown: HostShutdown;
    readonly backupStore: LocalBackupStore;
  },
): void {
  parts.services.start();
  const known = {
    ...cluster.deps,
    ...socketsOf(config),
    inventory: host.inventory,
    self,
    departure,
    hostIssues,
    settings,
    listeners: () => agentListenersOf(settings.config),
  };
  const declared = (): readonly DeclaredEngine[] => databases.declared;
  stack.use(reports).start();
  stack.use(
    publishHostState(
      { ...known, declared, instances: reports, installed: databases.installed, ...parts },
      cluster,
      bootstrap,
    ),
  );
}

/** Starts what lets clients find and reach the primaries. */
async function startDatabaseAccess(
  base: WiringContext,
  cluster: ClusterComponents,
  api: ApiComponents,
  {
    databases,
    sentinel,
    proxy,
  }: { readonly databases: Databases; readonly sentinel: Sentinel; readonly proxy: ProxyManager },
): Promise<void> {
  await base.stack.use(sentinel).start();
  serveHealth(base, cluster, api, databases);
  api.onCertificate((tls) => proxy.secure(tls));
  base.stack.use(proxy).start();
}

async function startWorkloads(
  { settings, clock, stack, part }: WiringContext,
  { replica, mesh, membership, logins, engines }: ClusterComponents,
  { bootstrap }: ApiComponents,
  {
    network,
    reports,
    databases,
    instances,
    balancers,
    releaseTasks,
    storeIncarnations,
    leftovers,
    restart,
    updates,
    taskHandlers = () => [],
  }: {
    readonly network: WorkloadNetwork;
    readonly reports: InstanceHealthMonitor;
    readonly databases: Databases;
    readonly instances: InstanceManager;
    readonly balancers: Balancers;
    readonly releaseTasks: readonly TaskHandler[];
    readonly storeIncarnations: { readonly taskHandler: TaskHandler };
    readonly leftovers: { readonly taskHandler: TaskHandler };
    readonly restart: { readonly handler: TaskHandler };
    readonly updates: { readonly handler: TaskHandler };
    readonly taskHandlers?: BuildTaskHandlers;
  },
): Promise<void> {
  await network.start(reports, { isMember: isMember(bootstrap.state) });
  stack.use(databases);
  await databases.start();
  await stack.use(instances).start();
  stack.use(balancers).start();
  const parts = { registry: replica, clock, log: part("jobs") };
  const deletionHook = deletionHookHandler(
    parts,
    settings.options(({ senlin }) => ({ allowed: senlin.webhooksTo })),
  );
  const lvm = lvmTaskHandlers({ privileged: await findPrivileged() });
  const databaseCreator = new ReplicaSetCreator({ registry: replica, logins, engines, clock });
  const own = [
    registryCheckHandler(parts),
    ...databases.taskHandlers,
    ...databaseCreator.taskHandlers,
    ...instances.taskHandlers,
    ...releaseTasks,
    balancerWaitHandler({ ...parts, transport: mesh, membership, balancers }),
    storeIncarnations.taskHandler,
    ...lvm,
    deletionHook,
    leftovers.taskHandler,
    restart.handler,
    updates.handler,
  ];
  stack.use(new HostTasks(parts, { self: mesh.self, handlers: [...own, ...taskHandlers(parts)] })).start();
}
