import type { Snapshotter } from "./snapshotter.ts";
import { fetchSnapshot, type FetchedSnapshot, type SnapshotCompression } from "./transfer.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Stores } from "#agent/ports/cluster-stores.ts";
import type { Transport } from "#agent/ports/mesh-transport.ts";
import { type ConsensusLoop, runInLoop } from "#agent/cluster/registry/log/consensus-loop.ts";
import type { StateMachine } from "#agent/cluster/registry/state/state-machine.ts";
import type { Freshness } from "#agent/cluster/registry/state/staleness-tracker.ts";
import type { SnapshotMeta } from "#shared/cluster/consensus/raft-messages.ts";
import { assert } from "#shared/lib/assert.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { SnapshotTooNewError } from "#shared/registry/snapshot-codec.ts";

export interface InstallerDeps {
  readonly transport: Pick<Transport, "request">;
  readonly stores: Pick<Stores, "snapshots">;
  readonly clock: Clock;
  readonly log: Log;
  readonly loop: Pick<ConsensusLoop, "do" | "ended" | "status">;
  readonly machine: StateMachine;
  readonly snapshotter: Snapshotter;
  readonly freshness: Freshness;
  readonly compression?: SnapshotCompression | undefined;
}

/** Fetches peers' snapshots in the background, one at a time, and installs them in the consensus loop. */
export class SnapshotInstaller {
  readonly #deps: InstallerDeps;
  readonly #stopped = new AbortController();
  #fetching: Promise<void> | null = null;
  /** The fetched snapshot that the Raft core has accepted but not yet installed. */
  #fetched: FetchedSnapshot | null = null;

  constructor(deps: InstallerDeps) {
    this.#deps = deps;
  }

  /** Fetches the snapshot that the leader offers. Offers repeat, so failures are only logged. */
  onOffer(from: MemberId, meta: SnapshotMeta): void {
    if (meta.index <= this.#deps.loop.status.commit) return;
    this.fetch(from).catch((error: unknown) => {
      if (this.#stopped.signal.aborted) return;
      this.#deps.log.warn({ peer: from, err: error }, "could not fetch a snapshot");
    });
  }

  /** Fetches the newest snapshot of a peer and gives it to the core. While a fetch is under way, from any peer, its result is awaited instead. */
  fetch(from: MemberId): Promise<void> {
    this.#fetching ??= this.#fetch(from).finally(() => {
      this.#fetching = null;
    });
    return this.#fetching;
  }

  /** Saves the fetched snapshot and replaces the state with it. Called from the consensus loop. */
  async install(meta: SnapshotMeta): Promise<void> {
    const { snapshotter, stores, machine, freshness, log } = this.#deps;
    const fetched = this.#fetched;
    assert(fetched?.meta.index === meta.index, "a snapshot is fetched before it is installed");
    this.#fetched = null;
    await snapshotter.idle();
    await stores.snapshots.save(meta, fetched.body);
    machine.replace(fetched.state);
    snapshotter.installed(fetched.body.length);
    freshness.appliedTo(meta.index);
    log.info({ index: meta.index, bytes: fetched.body.length }, "installed a snapshot");
  }

  stop(reason: Error): void {
    this.#stopped.abort(reason);
  }

  async #fetch(from: MemberId): Promise<void> {
    const { transport, clock, loop, compression } = this.#deps;
    const fetched = await fetchSnapshot({ transport, clock }, from, this.#stopped.signal, compression).catch(
      (error: unknown) => {
        // The snapshot needs a newer agent version, so this agent cannot catch up.
        if (error instanceof SnapshotTooNewError) this.#deps.machine.halt(error.message);
        throw error;
      },
    );
    await runInLoop(loop, (core) => {
      if (core.installSnapshot(fetched.meta)) this.#fetched = fetched;
    });
  }
}
