import type { InstallerDeps } from "#agent/cluster/registry/snapshots/installer.ts";
import { RPC } from "#agent/cluster/registry/protocol/rpc-schemas.ts";
import { fetchSnapshot, invalidPeerDataError } from "#agent/cluster/registry/snapshots/transfer.ts";
import { decodeConfig } from "#shared/cluster/consensus/voter-config-change.ts";
import type { SnapshotMeta, VoterConfig } from "#shared/cluster/consensus/raft-messages.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { emptyState } from "#shared/registry/empty-state.ts";
import { applyEntry } from "#shared/registry/apply-entry.ts";
import { stateToBytes } from "#shared/registry/snapshot-codec-async.ts";
import type { RegistryState } from "#shared/registry/state.ts";

const PULL_TIMEOUT_MS = 5000;
/** Delay before pulling again from a peer that lacks the newest entries. */
const PAUSE_MS = 100;
const REBUILD_TIMEOUT_MS = 120_000;

interface Copy {
  readonly state: RegistryState;
  readonly config: VoterConfig;
}

/**
 * Replaces a damaged registry state with one rebuilt solely from another member's snapshot and committed entries. The
 * local Raft log and votes are unchanged.
 */
export class StateRepair {
  readonly #deps: InstallerDeps;

  constructor(deps: InstallerDeps) {
    this.#deps = deps;
  }

  /** Rebuilds the registry from a peer and installs it in memory and on disk. Rejects if the peer cannot help. */
  async restoreFrom(peer: MemberId, signal: AbortSignal): Promise<void> {
    const { snapshotter, stores, clock, log } = this.#deps;
    const copy = await this.#rebuild(peer, signal);
    const { index, term } = copy.state;
    const meta: SnapshotMeta = { index, term, config: copy.config };
    const body = await stateToBytes(copy.state, clock);
    // Save a snapshot so that a restart uses the repaired state, not the data that produced the damaged one.
    await snapshotter.idle();
    await stores.snapshots.save(meta, body);
    await this.#swap(copy.state);
    snapshotter.installed(body.length);
    log.warn({ peer, index }, "this agent's registry was replaced by a copy of another member's");
  }

  async #rebuild(peer: MemberId, signal: AbortSignal): Promise<Copy> {
    const { transport, clock, loop, compression } = this.#deps;
    const endMs = clock.monotonicMs() + REBUILD_TIMEOUT_MS;
    let state = emptyState();
    let config: VoterConfig = { voters: [], outgoing: [], learners: [] };
    while (clock.monotonicMs() < endMs) {
      const request = { from: state.index + 1, waitMs: 0 };
      const response = await RPC.pull.call(transport, peer, request, { timeoutMs: PULL_TIMEOUT_MS, signal });
      if (response.snapshot) {
        const fetched = await fetchSnapshot({ transport, clock }, peer, signal, compression);
        if (fetched.meta.index <= state.index) throw invalidPeerDataError(peer, "an old snapshot");
        state = fetched.state;
        config = fetched.meta.config;
        continue;
      }
      for (const entry of response.entries) {
        if (applyEntry(state, entry).halted !== null)
          throw invalidPeerDataError(peer, "a log entry written by a newer version of muster");
        if (entry.kind !== "config") continue;
        const decoded = decodeConfig(entry.data);
        if (decoded === null) throw invalidPeerDataError(peer, "a voter configuration in an unknown format");
        config = decoded;
      }
      if (state.index >= loop.status.applied) return { state, config };
      if (response.entries.length === 0) await clock.sleep(PAUSE_MS, signal);
    }
    throw new AppError("peer_timeout", { peer });
  }

  /** Installs the rebuilt registry state. Rejects if it lacks log entries that were skipped locally meanwhile. */
  async #swap(state: RegistryState): Promise<void> {
    const { loop, machine, freshness } = this.#deps;
    const swapped = Promise.withResolvers<void>();
    if (loop.ended) swapped.reject(new Error("consensus has stopped on this agent"));
    loop.do((core) => {
      if (core.status().applied > state.index) {
        swapped.reject(new Error("more log entries were committed during the repair"));
        return;
      }
      machine.replace(state);
      freshness.appliedTo(state.index);
      swapped.resolve();
    });
    await swapped.promise;
  }
}
