import { Type, type Static } from "typebox";

import { validOrNull } from "./schema-validation.ts";
import { SNAPSHOT_BYTES_MAX } from "#shared/lib/limits.ts";
import { canonicalJson } from "#shared/lib/canonical-json.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { tryParseJson } from "#shared/lib/json.ts";
import { epochMs, isoSeconds } from "#shared/lib/time.ts";
import { decodeState } from "#shared/registry/snapshot-codec.ts";
import type { RegistryState } from "#shared/registry/state.ts";

// A registry backup is a text file: a one-line JSON header (see it with `head -n 1`), then the registry state as JSON
// in snapshot format. It contains password verifiers and must be kept secret.

export const BackupHeader = Type.Object({
  /** Backup format version. */
  muster_backup: Type.Literal(1),
  cluster_id: Type.String({ minLength: 1, maxLength: 128 }),
  cluster_name: Type.String({ maxLength: 64 }),
  incarnation: Type.Integer({ minimum: 1 }),
  /** Term and index of the last log entry in the backup. */
  term: Type.Integer({ minimum: 0 }),
  index: Type.Integer({ minimum: 0 }),
  /** When the backup was taken, in epoch time by the clock of the host that took it. */
  taken_at_ms: Type.Integer({ minimum: 0, maximum: 8_640_000_000_000_000 }),
  host: Type.String({ maxLength: 253 }),
  software_version: Type.String({ maxLength: 64 }),
  /** Size of the backup excluding the header line. */
  bytes: Type.Integer({ minimum: 0 }),
  /** Hex SHA-256 of the whole file, with this field omitted from the header (see `checksummedHeader`). */
  sha256: Type.String({ minLength: 64, maxLength: 64 }),
});
export type BackupHeader = Static<typeof BackupHeader>;

export const BACKUP_HEADER_BYTES_MAX = 4096;
export const BACKUP_BYTES_MAX = SNAPSHOT_BYTES_MAX + BACKUP_HEADER_BYTES_MAX;

/** File name pattern of automatic backups. */
export const BACKUP_NAME = /^muster-[A-Za-z0-9._-]{0,64}-\d{8}T\d{6}Z-\d{1,16}\.backup$/;

/** Returns a registry backup's file name, such as `muster-my.cluster-20261121T193000Z-4711.backup`. */
export function backupName(head: Pick<BackupHeader, "cluster_name" | "taken_at_ms" | "index">): string {
  const { cluster_name, taken_at_ms, index } = head;
  const name = cluster_name.replaceAll(/[^A-Za-z0-9._-]/g, "_");
  const when = isoSeconds(epochMs(taken_at_ms)).replaceAll(/[-:]/g, "");
  return `muster-${name}-${when}-${index}.backup`;
}

/** Serializes a backup header with sorted keys, so that its encoding is unique. */
export function formatBackupHeader(head: BackupHeader): string {
  return canonicalJson(head);
}

/** Returns a backup's header line without `sha256`. It is hashed before the body, so every byte is covered. */
export function checksummedHeader(head: Omit<BackupHeader, "sha256">): string {
  return `${canonicalJson({ ...head, sha256: undefined })}\n`;
}

/** A parsed backup. `problem` says why it is unusable; `head` is still set if the header was readable. */
export type OpenedBackup =
  | { readonly head: BackupHeader; readonly body: Uint8Array; readonly problem: null }
  | { readonly head: BackupHeader | null; readonly problem: string };

/** Parses a backup and verifies its checksum. `sha256` returns the hex hash of `text` followed by `body`. */
export function openBackup(
  bytes: Uint8Array,
  sha256: (text: string, body: Uint8Array) => string,
): OpenedBackup {
  const end = bytes.subarray(0, BACKUP_HEADER_BYTES_MAX).indexOf(0x0a);
  if (end === -1) return { head: null, problem: "is not a muster backup: the header line is missing" };
  const found = parseBackupHeader(new TextDecoder().decode(bytes.subarray(0, end)));
  if ("problem" in found) return { head: null, problem: found.problem };
  const { head } = found;
  const body = bytes.subarray(end + 1);
  if (body.length !== head.bytes) {
    const problem = `is damaged: it has ${body.length} bytes of data, but its header specifies ${head.bytes}; use another backup`;
    return { head, problem };
  }
  if (sha256(checksummedHeader(head), body) !== head.sha256) {
    return { head, problem: "is damaged: its checksum is wrong; use another backup" };
  }
  return { head, body, problem: null };
}

/** Parses a backup's header line, given without its newline. */
export function parseBackupHeader(
  line: string,
): { readonly head: BackupHeader } | { readonly problem: string } {
  const value = tryParseJson(line);
  const hasMarker = typeof value === "object" && value !== null && "muster_backup" in value;
  if (!hasMarker) return { problem: "is not a muster backup: the first line is not a backup header" };
  if (typeof value.muster_backup === "number" && value.muster_backup > 1) {
    return {
      problem: `has backup format ${value.muster_backup}, but this version of muster reads only format 1; upgrade muster`,
    };
  }
  const head = validOrNull(BackupHeader, value);
  // Validation allows unknown fields, so the canonical form of the header must include them.
  if (head === null || canonicalJson(value) !== line)
    return { problem: "is damaged: its header line was modified" };
  return { head };
}

/** Decodes the registry state in a backup. Messages of thrown errors are meant to follow the file name. */
export function decodeBackupState({ head, body }: Extract<OpenedBackup, { problem: null }>): RegistryState {
  let state: RegistryState;
  try {
    state = decodeState(new TextDecoder().decode(body));
  } catch (error) {
    throw new Error(`cannot be used: ${errorMessage(error)}`, { cause: error });
  }
  const { cluster } = state;
  if (cluster === null) throw new Error("cannot be used: it holds no cluster");
  const same =
    cluster.id === head.cluster_id &&
    cluster.name === head.cluster_name &&
    state.index === head.index &&
    state.term === head.term;
  if (!same) throw new Error("cannot be used: its header does not match its contents");
  return state;
}
