import type { ClusterOracle } from "./oracle.ts";
import type { Consensus, CoreStart, CoreStatus, Ready } from "#shared/cluster/consensus/raft-interface.ts";

/** Wraps the real Raft core to report committed entries, installed snapshots and leadership to the oracle. */
export function observeCore(
  core: Consensus,
  start: CoreStart,
  deps: {
    readonly oracle: ClusterOracle;
    /** Unique label of this Raft core, built from the host, process start and core counter. */
    readonly who: string;
    readonly alive: () => boolean;
    readonly count: (what: string) => void;
  },
): Consensus {
  const { oracle, who, alive, count } = deps;
  oracle.recordStart(who, start.applied);
  const watched: Consensus = {
    tick: () => core.tick(),
    idleTicks: () => core.idleTicks(),
    accepts: (message) => core.accepts(message),
    step: (message) => core.step(message),
    propose: (data) => core.propose(data),
    changeConfig: (target) => {
      const before = core.status().config.voters;
      const result = core.changeConfig(target);
      if (result.ok && alive()) {
        count("voter changes");
        if (before.some((voter) => !target.voters.includes(voter))) count("voters replaced");
        oracle.changesVoters(who, target.voters);
      }
      return result;
    },
    transferTo: (member) => core.transferTo(member),
    readIndex: (context) => core.readIndex(context),
    feed: (entries, commit) => {
      const result = core.feed(entries, commit);
      count(`feeds ${result}`);
      return result;
    },
    installSnapshot: (meta) => {
      oracle.takesSnapshot(meta.index);
      return core.installSnapshot(meta);
    },
    connected: (member) => core.connected(member),
    disconnected: (member) => core.disconnected(member),
    reportUnreachable: (member) => core.reportUnreachable(member),
    compact: (meta, upTo) => core.compact(meta, upTo),
    committedFrom: (index, maxBytes) => core.committedFrom(index, maxBytes),
    termAt: (index) => core.termAt(index),
    appliedConfig: () => core.appliedConfig(),
    hasReady: () => core.hasReady(),
    ready: () => {
      // Record committed entries now: clients may get a response before the whole `Ready` batch is processed.
      const ready = core.ready();
      if (!alive()) return ready;
      if (ready.snapshot !== null) oracle.recordSnapshotJump(who, ready.snapshot.index);
      for (const entry of ready.committed) oracle.recordApply(who, entry);
      return ready;
    },
    advance: (ready: Ready) => {
      core.advance(ready);
      if (alive() && ready.snapshot !== null) count("snapshots installed");
    },
    status: (): CoreStatus => {
      const status = core.status();
      if (alive() && status.role === "leader" && oracle.leads(who, status.term)) count("leaders");
      return status;
    },
  };
  return watched;
}
