import {
  Diverged,
  StillLoading,
  type DesiredEngineState,
  type Peer,
} from "#agent/databases/engines/engine-interface.ts";
import { majorOf } from "#shared/databases/engines/postgres/logic.ts";
import { rejoinOf, type Rejoin, type WalExtent } from "#shared/databases/engines/postgres/rejoin.ts";
import { splitWalPosition } from "#shared/databases/engines/postgres/timelines.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { TIMELINE_COMPARATOR } from "#shared/model/replication-positions.ts";
import type { Configuration } from "./configuration.ts";
import type { DataSetup } from "./data-setup.ts";
import type { Replica } from "./replica.ts";
import { isStreamingFrom, positionOf, type Snapshot } from "./status-report.ts";

/** How often a standby that does not stream asks its primary why. */
const DIAGNOSE_EVERY_MS = 1000;
/** How long `rejoin` waits for a standby to reach its primary's timeline. */
const SWITCH_MS_MAX = 500;
/** How long `awaitNoReceiver` waits in one call, and between its checks. */
const RECEIVER_STOP_MS_MAX = 1000;
const RECEIVER_POLL_MS = 5;
/** After this many diagnoses in a row that find no reason why a standby stays on an old timeline, it is restarted. */
const STALLS_MAX = 3;

interface Deps {
  readonly replica: Replica;
  readonly configuration: Configuration;
  readonly data: DataSetup;
}

type Diagnosis =
  | Exclude<Rejoin, { type: "rewind" }>
  | { readonly type: "rewind"; readonly forkLsn: number; readonly source: WalExtent };

/** Gets a standby to stream from another server. */
export class Following {
  /** Why the standby does not stream. `mustRejoin`: waiting does not help. */
  obstacle: { readonly reason: string; readonly mustRejoin: boolean } | null = null;
  readonly #replica: Replica;
  readonly #configuration: Configuration;
  readonly #data: DataSetup;
  /** The run of the server that was last seen streaming from a primary. */
  streamedServer: string | null = null;
  /** False while the server is known to have no WAL receiver. */
  mayReceive = true;
  #diagnoseAtMs = 0;
  #stalls = 0;
  /** The primary's WAL at this driver's last rewind. */
  #rewoundTo: WalExtent | null = null;

  constructor({ replica, configuration, data }: Deps) {
    this.#replica = replica;
    this.#configuration = configuration;
    this.#data = data;
  }

  /** Returns the replica that a new primary streams from until it has every acknowledged write, if it lacks any. */
  async sourceToCatchUpFrom(desired: DesiredEngineState, snapshot: Snapshot): Promise<Peer | null> {
    const { replicaSet: set } = desired;
    const position = positionOf(snapshot);
    if (set?.from === undefined || snapshot.guard.primary !== null) return null;
    if (position !== null && TIMELINE_COMPARATOR.reaches(position, set.from)) return null;
    const { peers } = set;
    const statuses = await Promise.all(
      peers.map(({ address }) => this.#replica.control.inspectPeer(address, desired).catch(() => null)),
    );
    return peers.find((_, at) => statuses[at]?.endLsn === splitWalPosition(set.from ?? "").lsn) ?? null;
  }

  /** Waits until a standby whose files name no upstream has stopped its WAL receiver. Throws `StillLoading`. */
  async awaitNoReceiver(): Promise<void> {
    const replica = this.#replica;
    if (!this.mayReceive) return;
    const { server } = await replica.state();
    const hasStopped = async (): Promise<true | null> => {
      const { server: current, primary } = await replica.state();
      // A later run of the server starts from those files, and a fenced primary has no receiver.
      if (current === null || current !== server || primary !== null) return true;
      const hasNone = await replica.control.hasStoppedReceiving();
      // A standby that stays closed cannot be asked.
      if (hasNone === null && (await replica.look()).server !== null)
        await replica.guard({ type: "restartStandby" });
      return hasNone === true || null;
    };
    if ((await replica.poll(RECEIVER_STOP_MS_MAX, hasStopped, RECEIVER_POLL_MS)) === null)
      throw new StillLoading();
    this.mayReceive = false;
  }

  /** Starts the standby. Rewound data needs more WAL to become consistent; throws `Diverged` if that may be gone. */
  async start(desired: DesiredEngineState, primary: Peer): Promise<Snapshot> {
    try {
      return await this.#data.start();
    } catch (error) {
      if (!(error instanceof StillLoading) || !(await this.#replica.state()).hasRewoundWal) throw error;
      const peer = await this.#replica.control.inspectPeer(primary.address, desired);
      const needed = this.#rewoundTo;
      if (
        peer.isInRecovery ||
        (needed?.history.timeline === peer.history.timeline && needed.endLsn >= peer.oldestLsn)
      )
        throw error;
      throw new Diverged("the replica's rewind was interrupted");
    }
  }

  /** Rewinds a standby that cannot stream from its primary otherwise. Returns whether it did. Throws `Diverged`. */
  async rejoin(desired: DesiredEngineState, primary: Peer): Promise<boolean> {
    await this.#awaitTimeline(desired);
    const diagnosis = await this.#diagnose(desired, primary, await this.#replica.look());
    if (diagnosis.type === "follow") return false;
    if (diagnosis.type === "resync") throw new Diverged(diagnosis.reason);
    const { source, forkLsn } = diagnosis;
    [this.obstacle, this.#rewoundTo] = [null, source];
    await this.#replica.control.checkpointPeer(primary.address, desired);
    await this.#data.runTask({
      type: "rewind",
      source: this.#configuration.connectionStringTo(primary, desired),
      history: source.history,
      forkLsn,
    });
    await this.#configuration.updateName();
    await this.#data.start();
    return true;
  }

  /** Gives the standby a moment to reach its primary's timeline, since only then does it confirm writes. */
  async #awaitTimeline({ replicaSet: set }: DesiredEngineState): Promise<void> {
    if (set?.epoch === undefined) return;
    await this.#replica.poll(SWITCH_MS_MAX, async () => {
      const { wal } = await this.#replica.state();
      return (wal?.history.timeline ?? 0) >= (set.timeline ?? 0) || null;
    });
    await this.#configuration.updateName();
  }

  /** Finds out why a standby does not stream, and notes that for the reports. */
  async #diagnose(desired: DesiredEngineState, primary: Peer, snapshot: Snapshot): Promise<Diagnosis> {
    const {
      guard: { wal },
      server,
    } = snapshot;
    const note = (reason: string | null, diagnosis: Diagnosis = { type: "follow" }): Diagnosis => {
      if (this.#configuration.applied?.desired.replicaSet?.master.uuid === primary.uuid)
        this.obstacle = reason === null ? null : { reason, mustRejoin: diagnosis.type !== "follow" };
      return diagnosis;
    };
    const stalls = this.#stalls;
    this.#stalls = 0;
    if (wal === null || server === null) return note(null);
    // Until it has fetched the primary's history, a diverged standby seems to stream too, on its own timeline.
    const knowsTimeline = wal.target >= (desired.replicaSet?.timeline ?? 0);
    if (knowsTimeline && isStreamingFrom(snapshot, primary.address)) return note(null);
    const peer = await this.#replica.control.inspectPeer(primary.address, desired).catch(errorMessage);
    if (typeof peer === "string") return note(peer);
    if (peer.isInRecovery) return note("the primary does not accept writes yet");
    if (peer.major !== majorOf(server.version)) return note(`the primary runs PostgreSQL ${peer.major}`);
    const rejoin = rejoinOf({ ...wal, ...server }, peer);
    if (rejoin.type === "follow") {
      if (server.isReplayed && wal.history.timeline < peer.history.timeline) this.#stalls = stalls + 1;
      return note(null);
    }
    if (rejoin.type === "resync") return note(rejoin.reason, rejoin);
    return note("the replica has WAL that the primary lacks", { ...rejoin, source: peer });
  }

  /** A standby can get stuck at any time. Its report then says `diverged`, upon which it is configured again. */
  watch(snapshot: Snapshot): void {
    const desired = this.#configuration.applied?.desired;
    const primary = desired?.replicaSet?.master;
    if (desired?.replicaSet?.epoch !== undefined && isStreamingFrom(snapshot, primary?.address ?? ""))
      this.streamedServer = snapshot.guard.server;
    if (this.#replica.clock.monotonicMs() < this.#diagnoseAtMs) return;
    // Recovery never gives up a timeline that it has begun to aim at, even if the next primary's history skips it.
    const isStalled = this.#stalls >= STALLS_MAX && primary?.uuid !== this.#replica.uuid;
    if (isStalled) this.#stalls = 0;
    if (isStalled || snapshot.server?.isPaused === true)
      void this.#replica.guard({ type: "restartStandby" }).catch(() => {});
    if (desired === undefined || primary === undefined || primary.uuid === this.#replica.uuid) return;
    this.#diagnoseAtMs = Infinity;
    void this.#diagnose(desired, primary, snapshot).finally(() => {
      this.#diagnoseAtMs = this.#replica.clock.monotonicMs() + DIAGNOSE_EVERY_MS;
    });
  }
}
