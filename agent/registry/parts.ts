import type { ParticipantDeps } from "./deps.ts";
import type { RegistryNodeOptions } from "./options.ts";
import { firstEntryOf, type InitialState } from "./start.ts";
import { LogPuller } from "#agent/registry/following/log-puller.ts";
import { LogSourceSelector } from "#agent/registry/following/log-source.ts";
import { PullServer } from "#agent/registry/following/pull-server.ts";
import { diskRolledBackError, StartupCatchUp } from "#agent/registry/following/start-check.ts";
import { StatusTracker } from "#agent/registry/following/status-tracker.ts";
import { DiskFailover } from "#agent/registry/health/disk-failover.ts";
import { StateRepair } from "#agent/registry/health/replacement.ts";
import { ConsistencyChecker } from "#agent/registry/health/state-guard.ts";
import { createLeaderComponents } from "#agent/registry/leading/leader-parts.ts";
import { LogClock } from "#agent/registry/leading/log-clock.ts";
import { ConsensusLoop } from "#agent/registry/log/loop.ts";
import { ReadBarriers } from "#agent/registry/reads/barriers.ts";
import { SnapshotInstaller } from "#agent/registry/snapshots/installer.ts";
import { Snapshotter } from "#agent/registry/snapshots/snapshotter.ts";
import { SnapshotServer } from "#agent/registry/snapshots/transfer.ts";
import { StateMachine } from "#agent/registry/state/apply.ts";
import { SendTimeEstimator } from "#agent/registry/state/arrivals.ts";
import { Freshness } from "#agent/registry/state/freshness.ts";
import { IndexWaiters } from "#agent/registry/state/index-waiters.ts";
import { Submitter } from "#agent/registry/writes/submit.ts";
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
    { ...options, lastSnapshotBytes: initial.snapshotBytes, firstEntry: firstEntryOf(initial) },
  );
  const installer = new SnapshotInstaller({ ...base, snapshotter });
  const snapshots = new SnapshotServer({ ...base, snapshots: stores.snapshots });

  const puller = new LogPuller(
    { ...base, applied: () => machine.index, fetchSnapshot: (from) => installer.fetch(from) },
    options,
  );
  const startCheck = new StartupCatchUp({ ...base, fetchSnapshot: (from) => installer.fetch(from) });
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

  const leading = createLeaderComponents({ ...base, tracker, isAlive }, options);

  const disk = new DiskFailover({ ...base, ...leading, tracker }, { self });
  const guard = new ConsistencyChecker({
    ...base,
    leader: () => tracker.leadership().leader,
    voters: () => loop.status.config.voters,
    replacement: new StateRepair({ ...base, snapshotter }),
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
    startCheck,
    source,
    tracker,
    pulls,
    submitter,
    barriers,
    ...leading,
    disk,
    guard,
  };
}
