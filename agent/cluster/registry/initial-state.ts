import { StoreDamaged, type StoredClusterState, type Stores } from "#agent/ports/cluster-stores.ts";
import type { Entry, SnapshotMeta } from "#shared/cluster/consensus/raft-messages.ts";
import type { CoreStart, HardState } from "#shared/cluster/consensus/raft-interface.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { emptyState } from "#shared/registry/empty-state.ts";
import { decodeState, encodeState, SnapshotTooNewError } from "#shared/registry/snapshot-codec.ts";
import type { RegistryState } from "#shared/registry/state.ts";

const ADVICE =
  "stop this agent, move its data directory away and join it to the cluster again; the other members hold the registry";

/** A member's startup state: the Raft core's input and the registry as of `core.applied`. */
export interface InitialState {
  readonly core: CoreStart;
  readonly state: RegistryState;
  /** Size of the loaded snapshot, or 0 if there is none. */
  readonly snapshotBytes: number;
  /** Rules level of the loaded snapshot, or 0 if that is unknown or there is none. */
  readonly snapshotLevel: number;
}

/** Index of the oldest Raft log entry on disk, or of the next entry if the log is empty. */
export function firstEntryOf({ core: { entries, snapshot } }: InitialState): number {
  return entries[0]?.index ?? (snapshot?.index ?? 0) + 1;
}

/**
 * Returns a new cluster's first log entry, which holds the voter configuration. It counts as committed in term 1, which
 * has no elected leader.
 */
export function initialConfigEntry(self: MemberId): { readonly entry: Entry; readonly hardState: HardState } {
  const config = { voters: [self], outgoing: [], learners: [] };
  return {
    entry: { index: 1, term: 1, kind: "config", data: JSON.stringify(config) },
    hardState: { term: 1, vote: null, commit: 1 },
  };
}

/** Returns the initial snapshot and hard state for the sole voter of a recovered cluster. */
export function recoveredStoreContents(
  self: MemberId,
  state: RegistryState,
): { readonly meta: SnapshotMeta; readonly body: Uint8Array; readonly hardState: HardState } {
  const { index, term } = state;
  return {
    meta: { index, term, config: { voters: [self], outgoing: [], learners: [] } },
    body: Buffer.from(encodeState(state)),
    hardState: { term, vote: null, commit: index },
  };
}

/**
 * Loads the stores and checks for gaps between snapshot, log and commit index. The Raft core drops a log superseded by
 * a snapshot (after a crash between saving it and clearing the log). Rejects with `StoreDamaged`.
 *
 * @param previousState State applied before the stores were reopened. It is committed, and is reused so that readers
 *   never see the state go backwards.
 */
export async function loadInitialState(
  stores: Stores,
  previousState: Readonly<RegistryState> | null = null,
): Promise<InitialState> {
  const snapshot = await stores.snapshots.load();
  return initialStateOf({ ...(await stores.log.load()), snapshot }, previousState);
}

/** Builds the initial Raft and registry state from store contents already loaded. Throws `StoreDamaged`. */
export function initialStateOf(
  stored: Omit<StoredClusterState, "identity">,
  previousState: Readonly<RegistryState> | null = null,
): InitialState {
  const { snapshot, entries } = stored;
  const meta = snapshot?.meta ?? null;
  const at = meta?.index ?? 0;
  const reusesState = previousState !== null && previousState.index >= at;
  const state = reusesState
    ? previousState
    : snapshot === null
      ? emptyState()
      : decode(snapshot.body, snapshot.meta);
  const hardState = {
    ...stored.hardState,
    commit: Math.max(stored.hardState.commit, reusesState ? previousState.index : 0),
  };
  const first = entries[0]?.index ?? at + 1;
  if (first > at + 1) {
    throw new StoreDamaged(`log entries ${at + 1} to ${first - 1} are missing`, ADVICE);
  }
  const last = Math.max(at, entries.at(-1)?.index ?? 0);
  if (hardState.commit > last) {
    throw new StoreDamaged(
      `log entries ${last + 1} to ${hardState.commit} were committed and are missing`,
      ADVICE,
    );
  }
  return {
    core: { hardState, snapshot: meta, entries, applied: state.index },
    state,
    snapshotBytes: snapshot?.body.length ?? 0,
    snapshotLevel: snapshot === null || reusesState ? 0 : state.level,
  };
}

function decode(body: Uint8Array, meta: SnapshotMeta): RegistryState {
  let state: RegistryState;
  try {
    state = decodeState(Buffer.from(body.buffer, body.byteOffset, body.byteLength).toString("utf8"));
  } catch (error) {
    if (error instanceof SnapshotTooNewError) throw new StoreDamaged(error.message, "no data is lost");
    throw new StoreDamaged(
      `the snapshot at index ${meta.index} cannot be read (${errorMessage(error)})`,
      ADVICE,
    );
  }
  if (state.index !== meta.index || state.term !== meta.term) {
    throw new StoreDamaged(
      `the snapshot at index ${meta.index} contains the state at index ${state.index}`,
      ADVICE,
    );
  }
  return state;
}
