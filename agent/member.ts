import { Announcer } from "#agent/bootstrap/joining/announcer.ts";
import type { ResolvePeer } from "#agent/bootstrap/discovery/resolve-peer.ts";
import { KnownSplit } from "#agent/bootstrap/leaving/known-split.ts";
import { CopyServer } from "#agent/bootstrap/recovery/copy-server.ts";
import { Departure } from "#agent/bootstrap/leaving/departure.ts";
import type { BootstrapDeps } from "#agent/bootstrap/attempt/deps.ts";
import { BootstrapDriver } from "#agent/bootstrap/driver.ts";
import { StrangerServer } from "#agent/bootstrap/stranger-server.ts";
import { Cluster } from "#agent/cluster.ts";
import { BrokenJoins } from "#agent/duties/broken-joins.ts";
import { Copies } from "#agent/duties/copies.ts";
import { ElasticClusters } from "#agent/duties/elastic-clusters.ts";
import { FailedMembers } from "#agent/duties/failed-members.ts";
import { InstanceHosts } from "#agent/duties/instances.ts";
import { Jobs } from "#agent/duties/jobs.ts";
import { LoginEncryption } from "#agent/duties/login-encryption.ts";
import { Masters } from "#agent/duties/masters.ts";
import { Placing } from "#agent/duties/placing.ts";
import { Planner } from "#agent/duties/planner.ts";
import { RegistryLevel } from "#agent/duties/registry-level.ts";
import { Substitutes } from "#agent/duties/substitutes.ts";
import { ServiceClusters } from "#agent/duties/service-clusters.ts";
import { MembershipDriver } from "#agent/membership/driver.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { GuessLimit, JoinProofs, Passwords, Scram } from "#agent/ports/credentials.ts";
import type { Duty } from "#agent/ports/duties.ts";
import type { EngineReports } from "#agent/ports/engines.ts";
import type { Inventory } from "#agent/ports/inventory.ts";
import type { LocalInstances } from "#agent/ports/instances.ts";
import type { LocalPorts } from "#agent/ports/forwarding.ts";
import type { LocalSentinel } from "#agent/ports/sentinel.ts";
import type { Timings } from "#agent/ports/metrics.ts";
import type { LocalTroubles } from "#agent/ports/issues.ts";
import type { Log } from "#agent/ports/log.ts";
import type { LoginKeys } from "#agent/ports/logins.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { LocalServices } from "#agent/ports/services.ts";
import type { Stores } from "#agent/ports/store.ts";
import type { StrangerTransport, Transport } from "#agent/ports/transport.ts";
import type { ReplicaDeps } from "#agent/registry/deps.ts";
import type { ReplicaOptions } from "#agent/registry/options.ts";
import { Replica } from "#agent/registry/replica.ts";
import { timedCalls } from "#agent/supervision/timed-calls.ts";
import { sizesOf, type OwnFacts } from "#shared/bootstrap/announcement.ts";
import { isMember, isUnderWay } from "#shared/bootstrap/machine.ts";
import type { DeclaredEngine } from "#shared/registry/records/member.ts";

/** Dependencies of a cluster member. Interfaces only, so simulations build the same member as the agent. */
export interface MemberDeps extends Pick<ReplicaDeps, "createCore" | "packing"> {
  readonly transport: Transport & StrangerTransport;
  readonly stores: Stores;
  readonly clock: Clock;
  /** If omitted, no replica set is assigned a primary. */
  readonly engines?: EngineReports;
  /** If omitted, node logins are not encrypted. */
  readonly loginKeys?: LoginKeys;
  /** A number in [0, 1). */
  readonly random: () => number;
  /** If omitted, controller durations are not measured. */
  readonly timings?: Timings;
  /** Returns the logger for a named component. */
  readonly part: (name: string) => Log;
}

/** Membership, the registry, and the components that keep both consistent with the mesh. */
export interface Group {
  readonly membership: MembershipDriver;
  readonly replica: Replica;
  readonly cluster: Cluster;
  readonly split: KnownSplit;
}

/** This host's current identity, as announced to the cluster. */
export interface MemberSelf extends OwnFacts {
  readonly uuid: string;
  readonly name: string;
}

/** Builds membership, the registry and the controllers, without starting them or entering a cluster. */
export function buildGroup(
  deps: MemberDeps,
  options: {
    readonly starts: number;
    readonly raft: Partial<ReplicaOptions>;
    /** Overrides how long a member may stay `joining`. */
    readonly joiningMs?: number;
  },
): Group {
  const { part, ...shared } = deps;
  const { transport, clock, engines, loginKeys: keys } = deps;
  const { starts, joiningMs } = options;
  const membership = new MembershipDriver({ ...shared, log: part("membership") }, { starts });
  const log = part("registry");
  const placing = new Placing();
  const duties = (whole: Registry): readonly Duty[] => {
    const duty = (name: string, make: (registry: Registry) => Duty): Duty =>
      timedDuty({ ...deps, registry: whole, log }, name, make);
    return [
      duty(
        "broken_joins",
        (registry) => new BrokenJoins({ registry, log }, { self: transport.self, joiningMs }),
      ),
      duty("failed_members", (registry) => new FailedMembers({ registry, membership, log })),
      duty("registry_level", (registry) => new RegistryLevel({ registry, clock, log })),
      duty("jobs", (registry) => new Jobs({ registry, log })),
      duty("substitutes", (registry) => new Substitutes({ registry, membership, log })),
      duty("service_clusters", (registry) => new ServiceClusters({ registry, membership, log })),
      duty("elastic_clusters", (registry) => new ElasticClusters({ registry, membership, clock, log })),
      // Runs before the planner, so that instances from lost hosts are placed first.
      duty("instance_hosts", (registry) => new InstanceHosts({ registry, membership, log, placing })),
      duty("copies", (registry) => new Copies({ registry, membership, clock, log })),
      duty("planner", (registry) => new Planner({ registry, membership, clock, log, placing })),
      ...(engines === undefined
        ? []
        : [duty("masters", (registry) => new Masters({ registry, membership, reports: engines, log }))]),
      ...(keys === undefined
        ? []
        : [duty("login_encryption", (registry) => new LoginEncryption({ registry, keys, log }))]),
    ];
  };
  const replica = new Replica({ ...shared, log, membership, session: starts, duties }, options.raft);
  const cluster = new Cluster({ registry: replica, transport, membership, clock });
  const split = new KnownSplit({
    transport,
    registry: replica,
    identity: () => cluster.identity,
    clock,
    log: part("bootstrap"),
  });
  return { membership, replica, cluster, split };
}

/** Wraps a controller to measure its runs and log its registry changes. */
function timedDuty(
  { registry, clock, log, timings }: Pick<MemberDeps, "clock" | "timings"> & { registry: Registry; log: Log },
  duty: string,
  make: (registry: Registry) => Duty,
): Duty {
  if (timings === undefined) return make(registry);
  const changing = timedCalls(registry, clock, ({ call, args, seconds, ok }) => {
    if (call !== "submit") return;
    timings.changed(duty, seconds);
    const [{ type }] = args as Parameters<Registry["submit"]>;
    // Job commands are not logged, because jobs record their own history.
    if (ok && !type.startsWith("job."))
      log.info({ duty, change: type, ms: Math.round(seconds * 1000) }, "controller changed the registry");
  });
  return timedCalls(make(changing), clock, ({ call, seconds }) => {
    if (call === "run") timings.ran(duty, seconds);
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
    readonly guesses: GuessLimit;
    readonly onDenied?: (source: string) => void;
    readonly self: MemberSelf;
  } & Pick<BootstrapDeps, "backups" | "checkFolder" | "dataDir" | "newClusterId" | "socketDirectory">,
  { replica, cluster, membership, split }: Group,
  options: { readonly resolvePeer?: ResolvePeer; readonly clockLimitMs?: number } = {},
): BootstrapDriver {
  const { stores, transport, scram, proofs, guesses, clock, packing, part, self } = deps;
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
  const copies = new CopyServer({
    self: transport.self,
    runtime: cluster,
    identity: stores.identity,
    scram,
    guesses,
    clock,
    log: part("sponsor"),
    isMember: () => isMember(bootstrap.state),
    isRecovering: () => isUnderWay(bootstrap.state),
    ...(packing === undefined ? {} : { packing }),
  });
  const strangers = new StrangerServer(
    {
      self: transport.self,
      transport,
      registry: replica,
      identity: stores.identity,
      scram,
      proofs,
      guesses,
      clock,
      log: part("sponsor"),
      isMember: () => bootstrap.state.name === "completed",
      isAlive: (peer) => membership.isAlive(peer),
      onDenied: deps.onDenied,
      copies,
      split,
    },
    options,
  );
  split.start();
  strangers.start();
  return bootstrap;
}

/** Resumes the bootstrap and cluster membership of the previous run. Rejects with `StoreDamaged`. */
export async function comeBack(
  { stores }: Pick<MemberDeps, "stores">,
  { cluster }: Group,
  bootstrap: BootstrapDriver,
): Promise<void> {
  const state = await bootstrap.resume();
  const joined = await stores.identity.cluster();
  if (state.name === "completed" && joined !== null) await cluster.resume(joined);
}

/** Builds the component that handles leaving the cluster. `publishHostState` starts it. */
export function buildDeparture(
  { transport, stores, clock, part, backups }: MemberDeps & Pick<BootstrapDeps, "backups">,
  { membership, replica, cluster, split }: Group,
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
export function speakForItself(
  deps: MemberDeps & {
    readonly inventory: Inventory;
    readonly self: MemberSelf;
    readonly departure: Departure;
    /** The databases on this host. */
    readonly declared?: () => readonly DeclaredEngine[];
    readonly services?: Pick<LocalServices, "reports" | "onChange">;
    readonly instances?: LocalInstances;
    readonly sentinel?: LocalSentinel;
    readonly forwarder?: LocalPorts;
    readonly troubles?: LocalTroubles;
    /** Database engines installed on this host. `onChange` also fires when its databases change. */
    readonly installed?: {
      readonly found: readonly string[];
      readonly takenPorts: readonly number[];
      onChange(listener: () => void): Disposable;
    };
  } & Pick<BootstrapDeps, "socketDirectory">,
  group: Group,
  bootstrap: BootstrapDriver,
): AsyncDisposable {
  const {
    clock,
    part,
    inventory,
    self,
    departure,
    declared = () => [],
    services,
    instances,
    sentinel,
    forwarder,
    installed,
    troubles,
  } = deps;
  const { membership, replica } = group;
  const log = part("bootstrap");
  const sockets = deps.socketDirectory === undefined ? {} : { socketDirectory: deps.socketDirectory };
  const stack = new AsyncDisposableStack();
  const announcer = stack.use(
    new Announcer({
      registry: replica,
      clock,
      log,
      own: () =>
        bootstrap.state.name === "completed"
          ? { ...self, ...sizesOf(inventory.current()), ...sockets, engines: declared() }
          : null,
    }),
  );
  announcer.start();
  const publish = (): void => {
    const { peer, name, apiUrls, meshAddrs } = self;
    const told = {
      ...(services === undefined ? {} : { services: services.reports() }),
      ...(instances === undefined ? {} : { instances: instances.reports() }),
      ...(typeof sentinel?.address === "string" ? { sentinel: sentinel.address } : {}),
      ...(installed === undefined ? {} : { engines: installed.found }),
      ...(installed === undefined || installed.takenPorts.length === 0
        ? {}
        : { takenPorts: installed.takenPorts }),
      ...(forwarder === undefined || forwarder.closed.length === 0 ? {} : { closedPorts: forwarder.closed }),
      ...(troubles === undefined ? {} : { troubles: troubles.current }),
    };
    membership.publish({ peer, name, facts: inventory.current(), apiUrls, meshAddrs, ...told });
  };
  publish();
  if (services !== undefined) stack.use(services.onChange(publish));
  if (instances !== undefined) stack.use(instances.onChange(publish));
  if (sentinel !== undefined) stack.use(sentinel.onChange(publish));
  if (forwarder !== undefined) stack.use(forwarder.onChange(publish));
  if (troubles !== undefined) stack.use(troubles.onChange(publish));
  if (installed !== undefined)
    stack.use(
      installed.onChange(() => {
        publish();
        announcer.check();
      }),
    );
  stack.use(
    inventory.onChange(() => {
      publish();
      announcer.check();
    }),
  );
  stack.use(bootstrap.onChange(() => announcer.check()));
  stack.use(departure).start();
  return stack;
}
