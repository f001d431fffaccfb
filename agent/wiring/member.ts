import { MemberRecordUpdater } from "#agent/cluster/bootstrap/joining/member-record-updater.ts";
import type { ResolvePeer } from "#agent/cluster/bootstrap/discovery/resolve-peer.ts";
import { SplitBrainTracker } from "#agent/cluster/bootstrap/leaving/split-brain-tracker.ts";
import { RegistryCopyServer } from "#agent/cluster/bootstrap/recovery/registry-copy-server.ts";
import { Departure } from "#agent/cluster/bootstrap/leaving/member-departure.ts";
import type { BootstrapDeps } from "#agent/cluster/bootstrap/attempt/dependency-interfaces.ts";
import { BootstrapDriver } from "#agent/cluster/bootstrap/bootstrap-driver.ts";
import { NonMemberServer } from "#agent/cluster/bootstrap/non-member-server.ts";
import { Cluster } from "./cluster-membership-sync.ts";
import { StalledJoinController } from "#agent/controllers/stalled-joins.ts";
import { ReplicaReplacementController } from "#agent/controllers/replica-replacement.ts";
import { ScalingGroupController } from "#agent/controllers/scaling-groups.ts";
import { FailedMemberController } from "#agent/controllers/failed-members.ts";
import { InstanceFailoverController } from "#agent/controllers/instance-failover.ts";
import { JobController } from "#agent/controllers/job-conditions-and-timeouts.ts";
import { LoginEncryption } from "#agent/controllers/login-key-rotation.ts";
import { PrimaryController } from "#agent/controllers/primary-election.ts";
import { PlacementLock } from "#agent/controllers/placement-lock.ts";
import { Planner } from "#agent/controllers/job-planner.ts";
import { RulesLevelController } from "#agent/controllers/rules-level-upgrade.ts";
import { TaskReassignmentController } from "#agent/controllers/task-reassignment.ts";
import { ServiceClusterController } from "#agent/controllers/service-clusters.ts";
import { MembershipDriver } from "#agent/cluster/membership/swim-driver.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { LoginThrottle, JoinProofs, Passwords, Scram } from "#agent/ports/credentials.ts";
import type { Controller } from "#agent/ports/controllers.ts";
import type { EngineReports } from "#agent/ports/database-engines.ts";
import type { Inventory } from "#agent/ports/inventory.ts";
import type { LocalInstances } from "#agent/ports/instances.ts";
import type { LocalPorts } from "#agent/ports/database-proxy.ts";
import type { LocalSentinel } from "#agent/ports/sentinel.ts";
import type { Timings } from "#agent/ports/metrics.ts";
import type { LocalHostIssues } from "#agent/ports/issues-and-diagnostics.ts";
import type { Log } from "#agent/ports/log.ts";
import type { LoginKeys } from "#agent/ports/database-logins.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { LocalServices } from "#agent/ports/services.ts";
import type { Stores } from "#agent/ports/cluster-stores.ts";
import type { JoinTransport, Transport } from "#agent/ports/mesh-transport.ts";
import type { RegistryNodeDeps } from "#agent/cluster/registry/dependency-interfaces.ts";
import type { RegistryNodeOptions } from "#agent/cluster/registry/options-and-defaults.ts";
import { RegistryNode } from "#agent/cluster/registry/registry-node.ts";
import { timedCalls } from "#agent/host/supervision/measure-method-durations.ts";
import type { AgentListener } from "#shared/model/agent-listeners.ts";
import { sizesOf, type OwnMemberFacts } from "#shared/cluster/bootstrap/member-record-updates.ts";
import { isMember, isAttemptInProgress } from "#shared/cluster/bootstrap/state-machine.ts";
import type { DeclaredEngine } from "#shared/registry/records/member.ts";
import type { LocalSettingsReport } from "#agent/ports/settings.ts";
import type { EngineRelease } from "#shared/model/engine-status.ts";
import type { HostShutdown } from "#agent/host/systemd/host-shutdown.ts";
import { OpenRequests } from "#agent/instances/balancers/open-requests.ts";
import { Withdrawals } from "#agent/instances/balancers/withdrawals.ts";
import type { LocalBackupStore } from "#agent/ports/backup-store.ts";
import { TaskController } from "#agent/controllers/tasks.ts";
import { DatabaseDefaultsController } from "#agent/controllers/database-defaults.ts";
import { DataWaitController } from "#agent/controllers/data-waits.ts";
import type { EngineInstallations } from "#shared/model/engine-installations.ts";

/** Dependencies of a cluster member. Interfaces only, so simulations build the same member as the agent. */
export interface MemberDeps extends Pick<RegistryNodeDeps, "createCore" | "compression"> {
  readonly transport: Transport & JoinTransport;
  readonly stores: Stores;
  readonly clock: Clock;
  /** Queries the status of hosts' databases. If omitted, no replica set is assigned a primary. */
  readonly engines?: EngineReports;
  /** Encryption keys for the logins of database nodes. If omitted, logins are not encrypted. */
  readonly loginKeys?: LoginKeys;
  /** Creates the controller that obtains the certificates of sites. If omitted, none are obtained. */
  readonly certificates?: (registry: Registry, membership: MembershipDriver) => Controller;
  /** Returns a random number in [0, 1). */
  readonly random: () => number;
  /** Records how long controllers take. If omitted, they are not measured. */
  readonly timings?: Timings;
  /** Returns the logger for a named component. */
  readonly part: (name: string) => Log;
}

/** Membership, the registry, and the components that keep both consistent with the mesh. */
export interface MemberComponents {
  readonly membership: MembershipDriver;
  readonly replica: RegistryNode;
  readonly cluster: Cluster;
  readonly split: SplitBrainTracker;
  readonly openRequests: OpenRequests;
  readonly withdrawals: Withdrawals;
}

/** This host's current identity, as announced to the cluster. */
export interface MemberSelf extends OwnMemberFacts {
  readonly uuid: string;
  readonly name: string;
}

/** Builds membership, the registry and the controllers, without starting them or entering a cluster. */
export function buildMemberComponents(
  deps: MemberDeps,
  options: {
    readonly starts: number;
    readonly raft: Partial<RegistryNodeOptions>;
    /** Overrides how long a member may stay `joining`. */
    readonly joiningMs?: number;
  },
): MemberComponents {
  const { part, ...shared } = deps;
  const { transport, clock, engines, loginKeys: keys, certificates } = deps;
  const { starts, joiningMs } = options;
  const membership = new MembershipDriver({ ...shared, log: part("membership") }, { starts });
  const log = part("registry");
  const placing = new PlacementLock();
  const controllers = (untimed: Registry): readonly Controller[] => {
    const controller = (name: string, make: (registry: Registry) => Controller): Controller =>
      timedController({ ...deps, registry: untimed, log }, name, make);
    return [
      controller(
        "broken_joins",
        (registry) => new StalledJoinController({ registry, log }, { self: transport.self, joiningMs }),
      ),
      controller("failed_members", (registry) => new FailedMemberController({ registry, membership, log })),
      controller("registry_level", (registry) => new RulesLevelController({ registry, clock, log })),
      controller("jobs", (registry) => new JobController({ registry, log })),
      controller("substitutes", (registry) => new TaskReassignmentController({ registry, membership, log })),
      controller(
        "service_clusters",
        (registry) => new ServiceClusterController({ registry, membership, log }),
      ),
      controller(
        "elastic_clusters",
        (registry) =>
          new ScalingGroupController({
            registry,
            membership,
            clock,
            log,
            placing,
            hasRequests: (group, node) => openRequests.hasRequests(group, node),
          }),
      ),
      // Instance failover runs before the job planner, so that instances from lost hosts are placed first.
      controller(
        "instance_hosts",
        (registry) => new InstanceFailoverController({ registry, membership, log, placing }),
      ),
      controller(
        "copies",
        (registry) => new ReplicaReplacementController({ registry, membership, clock, log }),
      ),
      controller("data_waits", (registry) => new DataWaitController({ registry, log })),
      controller(
        "tasks",
        (registry) => new TaskController({ registry, membership, clock, log, placing, self: transport.self }),
      ),
      controller("planner", (registry) => new Planner({ registry, membership, clock, log, placing })),
      ...(engines === undefined
        ? []
        : [
            controller(
              "masters",
              (registry) => new PrimaryController({ registry, membership, reports: engines, log }),
            ),
            controller(
              "database_defaults",
              (registry) => new DatabaseDefaultsController({ registry, membership, reports: engines, log }),
            ),
          ]),
      ...(keys === undefined
        ? []
        : [controller("login_encryption", (registry) => new LoginEncryption({ registry, keys, log }))]),
      ...(certificates === undefined
        ? []
        : [controller("certificates", (registry) => certificates(registry, membership))]),
    ];
  };
  const replica = new RegistryNode(
    { ...shared, log, membership, session: starts, controllers },
    options.raft,
  );
  const openRequests = new OpenRequests({ transport, registry: replica, membership, clock });
  const cluster = new Cluster({ registry: replica, transport, membership, clock });
  const split = new SplitBrainTracker({
    transport,
    registry: replica,
    identity: () => cluster.identity,
    clock,
    log: part("bootstrap"),
  });
  const withdrawals = new Withdrawals({
    registry: replica,
    membership,
    clock,
    log: part("balancers"),
    openRequests,
  });
  return { membership, replica, cluster, split, openRequests, withdrawals };
}

/** Wraps a controller to measure its runs and log its registry changes. */
function timedController(
  { registry, clock, log, timings }: Pick<MemberDeps, "clock" | "timings"> & { registry: Registry; log: Log },
  controller: string,
  make: (registry: Registry) => Controller,
): Controller {
  if (timings === undefined) return make(registry);
  const timedRegistry = timedCalls(registry, clock, ({ call, args, seconds, ok }) => {
    if (call !== "submit") return;
    timings.recordControllerChange(controller, seconds);
    const [{ type }] = args as Parameters<Registry["submit"]>;
    // Job commands are not logged, because jobs record their own history.
    if (ok && !type.startsWith("job."))
      log.info(
        { duty: controller, change: type, ms: Math.round(seconds * 1000) },
        "controller changed the registry",
      );
  });
  return timedCalls(make(timedRegistry), clock, ({ call, seconds }) => {
    if (call === "run") timings.recordControllerRun(controller, seconds);
  });
}

/** Builds this host's bootstrap driver and starts serving join requests from other hosts. */
export function buildBootstrap(
  deps: MemberDeps & {
    readonly inventory: Inventory;
    readonly passwords: Passwords;
    readonly scram: Scram;
    readonly proofs: JoinProofs;
    /** Throttles failed authentication attempts by joining hosts. */
    readonly guesses: LoginThrottle;
    readonly onDenied?: (source: string) => void;
    readonly self: MemberSelf;
  } & Pick<
      BootstrapDeps,
      | "backups"
      | "readStoredBackup"
      | "checkDirectory"
      | "dataDir"
      | "newClusterId"
      | "socketDirectory"
      | "requireTunnel"
    >,
  { replica, cluster, membership, split }: MemberComponents,
  options: { readonly resolvePeer?: ResolvePeer; readonly clockLimitMs?: number } = {},
): BootstrapDriver {
  const { stores, transport, scram, proofs, guesses, clock, compression, part, self } = deps;
  const bootstrap = new BootstrapDriver(
    {
      ...deps,
      store: stores.bootstrap,
      identity: stores.identity,
      runtime: cluster,
      log: part("bootstrap"),
      host: self,
      apiUrls: () => self.apiUrls,
    },
    options,
  );
  const copies = new RegistryCopyServer({
    self: transport.self,
    runtime: cluster,
    identity: stores.identity,
    streams: transport.streams,
    scram,
    loginThrottle: guesses,
    clock,
    log: part("sponsor"),
    isMember: () => isMember(bootstrap.state),
    isRecovering: () => isAttemptInProgress(bootstrap.state),
    ...(compression === undefined ? {} : { compression }),
  });
  const nonMemberServer = new NonMemberServer(
    {
      self: transport.self,
      transport,
      registry: replica,
      identity: stores.identity,
      scram,
      proofs,
      loginThrottle: guesses,
      clock,
      log: part("sponsor"),
      isMember: () => bootstrap.state.name === "completed",
      isAlive: (peer) => membership.isAlive(peer),
      onDenied: deps.onDenied,
      requireTunnel: deps.requireTunnel,
      copies,
      split,
    },
    options,
  );
  split.start();
  nonMemberServer.start();
  return bootstrap;
}

/** Resumes the bootstrap and cluster membership of the previous run. Rejects with `StoreDamaged`. */
export async function resumeAfterRestart(
  { stores }: Pick<MemberDeps, "stores">,
  { cluster }: MemberComponents,
  bootstrap: BootstrapDriver,
): Promise<void> {
  const state = await bootstrap.resume();
  const joined = await stores.identity.cluster();
  if (state.name === "completed" && joined !== null) await cluster.resume(joined);
}

/** Builds the component that handles leaving the cluster. `publishHostState` starts it. */
export function buildDeparture(
  { transport, stores, clock, part, backups }: MemberDeps & Pick<BootstrapDeps, "backups">,
  { membership, replica, cluster, split }: MemberComponents,
  bootstrap: BootstrapDriver,
): Departure {
  return new Departure({
    self: transport.self,
    transport,
    registry: replica,
    participation: cluster,
    split,
    backups,
    voting: replica,
    identity: stores.identity,
    membership,
    bootstrap,
    clock,
    log: part("bootstrap"),
  });
}

/** Gossips this host's facts, keeps its registry record current, and watches for its own removal. */
export function publishHostState(
  deps: MemberDeps & {
    readonly inventory: Inventory;
    readonly self: MemberSelf;
    readonly departure: Departure;
    readonly declared?: () => readonly DeclaredEngine[];
    readonly services?: Pick<LocalServices, "reports" | "onChange">;
    readonly instances?: LocalInstances;
    readonly sentinel?: LocalSentinel;
    readonly proxy?: LocalPorts;
    readonly settings?: LocalSettingsReport;
    /** The agent's own sockets, which change with `settings`. */
    readonly listeners?: () => readonly AgentListener[];
    readonly hostIssues?: LocalHostIssues;
    readonly backupStore?: LocalBackupStore;
    readonly shutdown?: HostShutdown;
    /** Database engines installed on this host. `onChange` also fires when its databases change. */
    readonly installed?: {
      readonly found: readonly string[];
      readonly releases: Readonly<Record<string, EngineRelease>>;
      readonly installations?: EngineInstallations | undefined;
      readonly takenPorts: readonly number[];
      onChange(listener: () => void): Disposable;
    };
  } & Pick<BootstrapDeps, "socketDirectory">,
  components: MemberComponents,
  bootstrap: BootstrapDriver,
): AsyncDisposable {
  const { clock, part, inventory, self, departure, declared = () => [] } = deps;
  const { services, instances, sentinel, proxy, installed, hostIssues, settings, backupStore, shutdown } =
    deps;
  const { membership, replica, withdrawals } = components;
  const log = part("bootstrap");
  const sockets = deps.socketDirectory === undefined ? {} : { socketDirectory: deps.socketDirectory };
  const stack = new AsyncDisposableStack();
  const updater = stack.use(
    new MemberRecordUpdater({
      registry: replica,
      transport: deps.transport,
      clock,
      log,
      own: () => {
        if (bootstrap.state.name !== "completed") return null;
        const facts = inventory.current();
        const { addresses } = facts.static;
        return { ...self, ...sizesOf(facts), ...sockets, addresses, engines: declared() };
      },
    }),
  );
  updater.start();
  const publish = (): void => {
    const { peer, name, apiUrls, meshAddrs } = self;
    const reports = instances?.reports();
    const optionalFields = {
      ...(services === undefined ? {} : { services: services.reports() }),
      ...(reports && { instances: withdrawals.withdrawFrom(reports) }),
      ...(shutdown?.notice && { shutdown: shutdown.notice }),
      ...(typeof sentinel?.address === "string" ? { sentinel: sentinel.address } : {}),
      ...(installed === undefined ? {} : { engines: installed.found, releases: installed.releases }),
      ...(installed?.installations && { installations: installed.installations }),
      ...(installed === undefined || installed.takenPorts.length === 0
        ? {}
        : { takenPorts: installed.takenPorts }),
      ...(proxy === undefined || proxy.closed.length === 0 ? {} : { closedPorts: proxy.closed }),
      ...(hostIssues === undefined ? {} : { troubles: hostIssues.current }),
      ...(settings === undefined ? {} : { settings: settings.report }),
      ...(deps.listeners && { listeners: deps.listeners() }),
      ...(backupStore?.report && { backupStore: backupStore.report }),
    };
    membership.publish({ peer, name, facts: inventory.current(), apiUrls, meshAddrs, ...optionalFields });
  };
  const publishAndUpdate = (): void => {
    publish();
    updater.check();
  };
  publish();
  for (const source of [services, instances, sentinel, proxy, hostIssues, settings, backupStore, withdrawals])
    if (source !== undefined) stack.use(source.onChange(publish));
  if (installed !== undefined) stack.use(installed.onChange(publishAndUpdate));
  stack.use(inventory.onChange(publishAndUpdate));
  stack.use(bootstrap.onChange(() => updater.check()));
  stack.use(departure).start();
  return stack;
}
