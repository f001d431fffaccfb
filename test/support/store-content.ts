import type { ClusterIdentity, StoredClusterState, LogStore, Stores } from "#agent/ports/cluster-stores.ts";
import type { BootstrapState } from "#shared/cluster/bootstrap/state-machine.ts";
import type { Entry, SnapshotMeta } from "#shared/cluster/consensus/raft-messages.ts";
import type { HardState } from "#shared/cluster/consensus/raft-interface.ts";
import type { MemberId } from "#shared/lib/ids.ts";

/** The contents of a simulated disk. */
export interface DiskContent {
  hardState: HardState;
  entries: Entry[];
  snapshot: { readonly meta: SnapshotMeta; readonly body: Uint8Array } | null;
  host: { readonly uuid: string; readonly starts: number } | null;
  peer: MemberId | null;
  cluster: ClusterIdentity | null;
  bootstrap: BootstrapState;
}

/** One atomic batch of writes to a simulated disk. */
export type DiskChange = (content: DiskContent) => void;

/** Writes a change to the disk. Resolves once it is applied and, with `sync`, durable. */
export type DiskWrite = (sync: boolean, change: DiskChange) => Promise<void>;

export function emptyContent(): DiskContent {
  return {
    hardState: { term: 0, vote: null, commit: 0 },
    entries: [],
    snapshot: null,
    host: null,
    peer: null,
    cluster: null,
    bootstrap: { name: "idle" },
  };
}

/** Returns a copy of the disk contents that later changes to the original do not affect. */
export function copyOf(content: DiskContent): DiskContent {
  return { ...content, entries: [...content.entries] };
}

/** Implements the write operations of agent/ports/cluster-stores.ts as batches on any simulated disk. */
export function storeWriters(write: DiskWrite): {
  readonly log: Omit<LogStore, "load">;
  readonly save: (meta: SnapshotMeta, body: Uint8Array) => Promise<void>;
  readonly recover: Stores["recover"];
  readonly forgetCluster: Stores["forgetCluster"];
} {
  return {
    log: {
      append: ({ truncateFrom, entries, hardState, sync }) =>
        write(sync, (content) => {
          if (truncateFrom !== null) {
            content.entries = content.entries.filter(({ index }) => index < truncateFrom);
          }
          const last = content.entries.at(-1)?.index;
          const next = entries[0]?.index;
          if (last !== undefined && next !== undefined && next !== last + 1) {
            throw new Error(`broken: the log on disk ends at ${last}, and ${next} was to be written`);
          }
          content.entries.push(...entries);
          if (hardState !== null) content.hardState = hardState;
        }),
      compact: (upTo) =>
        write(false, (content) => {
          content.entries = content.entries.filter(({ index }) => index > upTo);
        }),
      reset: (hardState) =>
        write(true, (content) => {
          content.entries = [];
          content.hardState = hardState;
        }),
    },
    save: (meta, body) => {
      const snapshot = { meta, body: new Uint8Array(body) };
      return write(true, (content) => void (content.snapshot = snapshot));
    },
    async recover({ identity, hardState, meta, body }) {
      const snapshot = { meta, body: new Uint8Array(body) };
      await write(true, () => undefined); // Simulates writing the still invisible snapshot chunks.
      await write(true, (content) => {
        Object.assign(content, { hardState, entries: [], snapshot, cluster: identity });
      });
    },
    forgetCluster: () =>
      write(true, (content) => {
        const { hardState, entries, snapshot, cluster } = emptyContent();
        Object.assign(content, { hardState, entries, snapshot, cluster });
      }),
  };
}

export function heldIn({ cluster, hardState, entries, snapshot }: DiskContent): StoredClusterState | null {
  return cluster === null ? null : { identity: cluster, hardState, entries: [...entries], snapshot };
}
