import type { ParticipantDeps } from "./dependency-interfaces.ts";
import type { RegistryNodeOptions } from "./options-and-defaults.ts";
import { firstEntryOf, type InitialState } from "./initial-state.ts";
import { LogPuller } from "#agent/cluster/registry/following/log-puller.ts";
import { LogSourceSelector } from "#agent/cluster/registry/following/log-source-selector.ts";
import { PullServer } from "#agent/cluster/registry/following/log-pull-server.ts";
import { diskRolledBackError, StartupCatchUp } from "#agent/cluster/registry/following/startup-catch-up.ts";
import { StatusTracker } from "#agent/cluster/registry/following/consensus-status-tracker.ts";
import { DiskFailover } from "#agent/cluster/registry/health/disk-failure-step-down.ts";
import { StateRepair } from "#agent/cluster/registry/health/state-repair.ts";
import { ConsistencyChecker } from "#agent/cluster/registry/health/consistency-checker.ts";
import { createLeaderComponents } from "#agent/cluster/registry/leading/leader-components.ts";
import { LogClock } from "#agent/cluster/registry/leading/entry-timestamps.ts";
import { ConsensusLoop } from "#agent/cluster/registry/log/consensus-loop.ts";
import { ReadBarriers } from "#agent/cluster/registry/reads/read-barriers.ts";
import { SnapshotInstaller } from "#agent/cluster/registry/snapshots/installer.ts";
import { Snapshotter } from "#agent/cluster/registry/snapshots/snapshotter.ts";
import { SnapshotServer } from "#agent/cluster/registry/snapshots/transfer.ts";
import { StateMachine } from "#agent/cluster/registry/state/state-machine.ts";
import { SendTimeEstimator } from "#agent/cluster/registry/state/send-time-estimator.ts";
import { Freshness } from "#agent/cluster/registry/state/staleness-tracker.ts";
import { IndexWaiters } from "#agent/cluster/registry/state/applied-index-waiters.ts";
import { Submitter } from "#agent/cluster/registry/writes/command-submitter.ts";
import type { MemberId } from "#shared/lib/ids.ts";

export type ParticipantComponents = ReturnType<typeof buildComponents>;

/**
 * Wires up the registry's components. Each references those created before it and reaches later ones through callbacks.
 * Nothing runs until the loop starts. `onTurn` is called after each loop iteration.
 */
export function buildComponents(
  deps: ParticipantDeps,
  initial: InitialState,
  options: RegistryNodeOptions,
  onTurn: () => void,
) {
  const { transport, stores, clock, log, membership, session } = deps;
  const { self } = transport;

  const { electionTicks, heartbeatTicks } = options;
  const core = deps.createCore(
    { id: self, electionTicks, heartbeatTicks, random: deps.random },
    initial.core,
  );
  const waiters = new IndexWaiters({ clock });
  const freshness = new Freshness();
  const arrivals = new SendTimeEstimator(clock.monotonicMs());
  const machine = new StateMachine(
    {
      log,
      listeners: deps.listeners,
      waiters,
      onResponse: (seq, index, result) => submitter.onApplied(seq, index, result),
      onApplied: (entry) => {
        snapshotter.count(entry);
        freshness.appliedTo(entry.index);
      },
    },
    { self, session },
  );
  machine.start(initial.state);
  const loop = new ConsensusLoop(
    {
      core,
      machine,
      transport,
      clock,
      log,
      store: stores.log,
      install: (meta) => installer.install(meta),
      onReads: (reads) => barriers.onReads(reads),
      onTurn,
    },
    { hardState: initial.core.hardState },
  );
  const base = { ...deps, core, waiters, freshness, arrivals, machine, loop };

  const snapshotter = new Snapshotter(
    { ...base, onFailure: (error) => loop.fail(error) },
    {
      ...options,
      lastSnapshotBytes: initial.snapshotBytes,
      lastSnapshotLevel: initial.snapshotLevel,
      firstEntry: firstEntryOf(initial),
    },
  );
  const installer = new SnapshotInstaller({ ...base, snapshotter });
  const snapshots = new SnapshotServer({ ...base, snapshots: stores.snapshots });

  const fetchSnapshot = (from: MemberId): Promise<void> => installer.fetch(from);
  const puller = new LogPuller({ ...base, applied: () => machine.index, fetchSnapshot }, options);
  const catchUp = new StartupCatchUp({ ...base, fetchSnapshot });
  const source = new LogSourceSelector({ ...base, puller }, { self });
  const isAlive = (peer: MemberId): boolean => membership.isAlive(peer);
  const tracker = new StatusTracker({ ...base, puller, isAlive });
  const leaderAwareDeps = {
    ...base,
    leadership: () => tracker.leadership(),
    missing: () => tracker.missing(),
  };
  const pulls = new PullServer({
    ...leaderAwareDeps,
    ageMs: () => tracker.ageMs(),
    onAhead: (peer) => loop.fail(diskRolledBackError(machine, peer)),
  });

  const logClock = new LogClock(base, { self });
  const submitter = new Submitter({ ...leaderAwareDeps, stamp: () => logClock.now() });
  const barriers = new ReadBarriers(leaderAwareDeps);

  const leading = createLeaderComponents({ ...leaderAwareDeps, isAlive }, options);

  const disk = new DiskFailover({ ...base, ...leading, tracker }, { self });
  const consistency = new ConsistencyChecker({
    ...base,
    leader: () => tracker.leadership().leader,
    voters: () => loop.status.config.voters,
    repair: new StateRepair({ ...base, snapshotter }),
  });

  return {
    waiters,
    freshness,
    arrivals,
    machine,
    loop,
    snapshotter,
    installer,
    snapshots,
    puller,
    catchUp,
    source,
    tracker,
    pulls,
    submitter,
    barriers,
    ...leading,
    disk,
    consistency,
  };
}
