import { Type, type Static } from "typebox";

import type { JobSpec, StepSpec } from "#shared/jobs/job-spec.ts";
import { Peer, Uuid } from "#shared/registry/records/shared-field-schemas.ts";
import { LogTarget } from "#shared/model/log-archive.ts";

// Jobs that reinitialize, back up, restore and export databases.

export const REINITIALIZE_TASK = "databases.renew";

export const BACKUP_TASK = "databases.backup";

export const RESTORE_TASK = "databases.restore";

export const EXPORT_TASK = "databases.export";

/** Where an RDB file comes from: an upload, a URL (encrypted, as it may hold a signature) or the backup directory. */
const DumpLocation = Type.Union([
  Type.Object({ checksum: Type.String() }),
  Type.Object({ encrypted_url: Type.String() }),
  Type.Object({ path: Type.String() }),
]);
export type DumpLocation = Readonly<Static<typeof DumpLocation>>;

/** Binds an encrypted URL to its purpose. */
export const DUMP_URL_CONTEXT = "import URL";

export type RestoreParams = Omit<Static<typeof RestoreSpec>, "replicaset"> & {
  /** Uuid of the database node that receives the restored data first. */
  readonly node: string;
};

export const ExportParams = Type.Object({
  node: Uuid,
  /** The file to write, inside the backup directory. If absent, the dump is stored like an upload, for download. */
  path: Type.Optional(Type.String()),
});

export type ReinitializeParams = {
  readonly node: string;
  /** Whether to retain a copy of the node's current data. */
  readonly keeps: boolean;
};
/** Request to restore a backup into a replica set. The primary receives the data first. */
export const RestoreSpec = Type.Object({
  replicaset: Uuid,
  /** Id of the backup, and a host that can reach it. */
  backup: Type.String({ minLength: 1, maxLength: 512 }),
  from: Peer,
  /** Whether the manifest must be authentic when it is fetched. */
  authenticated: Type.Optional(Type.Boolean()),
  /** An RDB file to restore instead. `backup` is then its name for messages. */
  dump: Type.Optional(DumpLocation),
  /** How far to replay the log that follows the backup of a continuous archive. Absent: not at all. */
  log: Type.Optional(LogTarget),
});

/** Picks the fields of a restore task out of an order. */
export function restoreParamsOf(node: string, order: Static<typeof RestoreSpec>): RestoreParams {
  const { backup, from, dump, authenticated, log } = order;
  return {
    node,
    backup,
    from,
    ...(dump && { dump }),
    ...(authenticated && { authenticated }),
    ...(log && { log }),
  };
}

export const COPY_MS_MAX = 6 * 3_600_000;

export function reinitializeJobSpec(peer: string, params: ReinitializeParams): JobSpec {
  return singleTaskJob("DATABASE_RENEW", REINITIALIZE_TASK, peer, { ...params });
}

export function backupJobSpec(peer: string, node: string): JobSpec {
  return singleTaskJob("DATABASE_BACKUP", BACKUP_TASK, peer, { node });
}

export function exportJobSpec(peer: string, params: Static<typeof ExportParams>): JobSpec {
  return singleTaskJob("DATABASE_EXPORT", EXPORT_TASK, peer, params);
}

/** @param replicaset The node's replica set, which is locked to prevent concurrent restores. */
export function restoreJobSpec(peer: string, replicaset: string, params: RestoreParams): JobSpec {
  const { locks = [], ...rest } = singleTaskJob("DATABASE_RESTORE", RESTORE_TASK, peer, { ...params });
  return { ...rest, locks: [...locks, lockOf(replicaset)] };
}

function singleTaskJob(
  name: string,
  work: string,
  peer: string,
  params: { readonly node: string } & Readonly<Record<string, unknown>>,
): JobSpec {
  return { ops: [{ name, params, steps: [copyStep(work, peer, params)] }], locks: [lockOf(params.node)] };
}

export function restoreStep(peer: string, params: RestoreParams): StepSpec {
  return copyStep(RESTORE_TASK, peer, { ...params });
}

function copyStep(work: string, peer: string, params: Readonly<Record<string, unknown>>): StepSpec {
  return { do: "hosts", work, timeout_ms: COPY_MS_MAX, tasks: [{ peer, params }] };
}

/** Returns the job lock for a node or replica set, by uuid or name. */
export function lockOf(id: string): { readonly object: string } {
  return { object: `databases/${id}` };
}
