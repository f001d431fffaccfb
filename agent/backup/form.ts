import { createHash } from "node:crypto";

import type { ClusterIdentity } from "#agent/ports/store.ts";
import { headLine, openBackup, sealedText, stateIn, type BackupHead } from "#shared/contract/backup.ts";
import { spread, updatedInSteps, type Pauses } from "#shared/lib/steps.ts";
import type { EpochMs } from "#shared/lib/time.ts";
import { stateToBytes } from "#shared/registry/state-bytes.ts";
import type { RegistryState } from "#shared/registry/state.ts";

export interface Maker {
  readonly host: string;
  readonly softwareVersion: string;
  readonly at: EpochMs;
}

/** A backup's header and its complete file contents. */
export interface PackedBackup {
  readonly head: BackupHead;
  readonly bytes: Buffer;
}

/** Serializes the registry state, as of the call, into a backup. */
export async function packBackup(
  state: Readonly<RegistryState>,
  { clusterId, incarnation }: Pick<ClusterIdentity, "clusterId" | "incarnation">,
  { host, softwareVersion, at }: Maker,
  clock: Pauses,
): Promise<PackedBackup> {
  const { cluster, term, index } = state;
  const body = await stateToBytes(state, clock);
  const unsealed = {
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
  const hash = await spread(updatedInSteps(createHash("sha256").update(sealedText(unsealed)), body), clock);
  const head = { ...unsealed, sha256: hash.digest("hex") };
  return { head, bytes: Buffer.concat([Buffer.from(`${headLine(head)}\n`), body]) };
}

/** Parses a backup. If it is unusable, throws an Error whose message is worded to follow the file name. */
export function unpackBackup(bytes: Uint8Array): {
  readonly head: BackupHead;
  readonly state: RegistryState;
} {
  const opened = openBackup(bytes, sha256);
  if (opened.problem !== null) throw new Error(opened.problem);
  return { head: opened.head, state: stateIn(opened) };
}

/** Result of validating a backup file. `problem` is worded to follow the file name. */
export type Verdict = { readonly head: BackupHead } | { readonly problem: string };

export function judgeBackup(bytes: Uint8Array): Verdict {
  try {
    return { head: unpackBackup(bytes).head };
  } catch (error) {
    return { problem: error instanceof Error ? error.message : String(error) };
  }
}

function sha256(text: string, body: Uint8Array): string {
  return createHash("sha256").update(text).update(body).digest("hex");
}
