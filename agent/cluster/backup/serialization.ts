import { createHash } from "node:crypto";

import type { ClusterIdentity } from "#agent/ports/cluster-stores.ts";
import {
  formatBackupHeader,
  openBackup,
  checksummedHeader,
  decodeBackupState,
  type BackupHeader,
} from "#shared/contract/registry-backup-format.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { runTimeSliced, hashInSteps, type SliceClock } from "#shared/lib/time-slicing.ts";
import type { EpochMs } from "#shared/lib/time.ts";
import { stateToBytes } from "#shared/registry/snapshot-codec-async.ts";
import type { RegistryState } from "#shared/registry/state.ts";

export interface BackupOrigin {
  readonly host: string;
  readonly softwareVersion: string;
  readonly at: EpochMs;
}

export interface PackedBackup {
  readonly head: BackupHeader;
  readonly bytes: Buffer;
}

/** Serializes the registry state, as of the call, into a backup. */
export async function packBackup(
  state: Readonly<RegistryState>,
  { clusterId, incarnation }: Pick<ClusterIdentity, "clusterId" | "incarnation">,
  { host, softwareVersion, at }: BackupOrigin,
  clock: SliceClock,
): Promise<PackedBackup> {
  const { cluster, term, index } = state;
  const body = await stateToBytes(state, clock);
  const headerFields = {
    muster_backup: 1,
    cluster_id: clusterId,
    cluster_name: cluster?.name ?? "",
    incarnation,
    term,
    index,
    taken_at_ms: at,
    host,
    software_version: softwareVersion,
    bytes: body.length,
  } as const;
  const hash = await runTimeSliced(
    hashInSteps(createHash("sha256").update(checksummedHeader(headerFields)), body),
    clock,
  );
  const head = { ...headerFields, sha256: hash.digest("hex") };
  return { head, bytes: Buffer.concat([Buffer.from(`${formatBackupHeader(head)}\n`), body]) };
}

/** Parses a backup. If it is unusable, throws an Error whose message is worded to follow the file name. */
export function unpackBackup(bytes: Uint8Array): {
  readonly head: BackupHeader;
  readonly state: RegistryState;
} {
  const opened = openBackup(bytes, sha256);
  if (opened.problem !== null) throw new Error(opened.problem);
  return { head: opened.head, state: decodeBackupState(opened) };
}

/** Result of validating a backup file. `problem` is worded to follow the file name. */
export type BackupValidation = { readonly head: BackupHeader } | { readonly problem: string };

export function validateBackup(bytes: Uint8Array): BackupValidation {
  try {
    return { head: unpackBackup(bytes).head };
  } catch (error) {
    return { problem: errorMessage(error) };
  }
}

function sha256(text: string, body: Uint8Array): string {
  return createHash("sha256").update(text).update(body).digest("hex");
}
