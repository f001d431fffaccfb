import { constants } from "node:fs";
import { open } from "node:fs/promises";

import { CliError } from "#agent/cli/client/api-client.ts";
import { bytes, table, keyValueTable, formatTime } from "#agent/cli/output/format-table.ts";
import {
  BACKUP_BYTES_MAX,
  openBackup,
  decodeBackupState,
  type BackupHeader,
} from "#shared/contract/registry-backup-format.ts";
import { errorMessage } from "#shared/lib/error-message.ts";

import { codeOf, sha256 } from "./registry-backup-checksum.ts";

/** A summary of a registry backup's contents, excluding secrets. */
interface BackupSummary {
  readonly file: string;
  /** Why the backup is unusable, or null if it is intact. `content` is set if and only if this is null. */
  readonly problem: string | null;
  readonly head: BackupHeader | null;
  readonly content: Content | null;
}

interface Content {
  readonly at_ms: number;
  readonly rack_aware: boolean;
  readonly created_at_ms: number;
  readonly recovered_at_ms: number | null;
  readonly licensed: boolean;
  readonly settings: Readonly<Record<string, number | string | boolean>>;
  readonly members: readonly {
    readonly uid: number;
    readonly name: string;
    readonly addr: string;
    readonly rack_id: string | null;
    readonly status: string;
    readonly failed_since_ms: number | null;
  }[];
  readonly users: readonly { readonly name: string; readonly role: string }[];
  readonly counts: { readonly zones: number; readonly nodes: number; readonly tokens: number };
}

/** Summarizes a local backup file. Rejects with `CliError` if the file cannot be read. */
export async function inspectBackup(path: string): Promise<BackupSummary> {
  const opened = openBackup(await readBackupFile(path), sha256);
  const { head } = opened;
  if (opened.problem !== null) return { file: path, problem: opened.problem, head, content: null };
  try {
    // Decode the backup the same way that cluster recovery does.
    return { file: path, problem: null, head, content: contentOf(decodeBackupState(opened)) };
  } catch (error) {
    return { file: path, problem: errorMessage(error), head, content: null };
  }
}

export function formatBackupSummary({ file, problem, head, content }: BackupSummary): string {
  const verdict = problem === null ? "intact, checksum verified" : `MUST NOT BE USED: the file ${problem}`;
  const rows: (readonly [string, string])[] = [
    ["file", file],
    ["condition", verdict],
  ];
  if (head !== null) rows.push(...headRows(head));
  if (content === null) return keyValueTable(rows);
  rows.push(...contentRows(content));
  const members = content.members.map(({ uid, name, addr, rack_id, status, failed_since_ms }) => [
    String(uid),
    name,
    addr,
    rack_id ?? "-",
    failed_since_ms === null ? status : "failed",
  ]);
  const users = content.users.map(({ name, role }) => [name, role]);
  return [
    keyValueTable(rows),
    table(["UID", "MEMBER", "ADDRESS", "RACK", "STATUS"], members),
    table(["USER", "ROLE"], users),
  ].join("\n\n");
}

function headRows(head: BackupHeader): (readonly [string, string])[] {
  return [
    ["cluster", `${head.cluster_name} (${head.cluster_id})`],
    ["incarnation", String(head.incarnation)],
    ["index, term", `${head.index}, ${head.term}`],
    ["taken", `${formatTime(head.taken_at_ms)} on ${head.host}, muster ${head.software_version}`],
    ["size", bytes(head.bytes)],
  ];
}

function contentRows(content: Content): (readonly [string, string])[] {
  const { at_ms, created_at_ms, recovered_at_ms, rack_aware, licensed, settings, counts } = content;
  return [
    ["last change", formatTime(at_ms)],
    ["created", formatTime(created_at_ms)],
    ...(recovered_at_ms === null ? [] : [["recovered", formatTime(recovered_at_ms)] as const]),
    ["rack-aware", rack_aware ? "yes" : "no"],
    ["license", licensed ? "present" : "none"],
    [
      "settings",
      Object.entries(settings)
        .map(([name, value]) => `${name} ${value}`)
        .join(", "),
    ],
    ["zones", String(counts.zones)],
    ["registered nodes", String(counts.nodes)],
    ["join tokens", String(counts.tokens)],
  ];
}

/** Copies the fields to display one by one, so that no secret can leak into the summary. */
function contentOf(state: ReturnType<typeof decodeBackupState>): Content {
  const { at, cluster, members, zones, nodes, users, tokens } = state;
  if (cluster === null) throw new Error("contains no cluster");
  return {
    at_ms: at,
    rack_aware: cluster.rackAware,
    created_at_ms: cluster.createdAt,
    recovered_at_ms: cluster.recoveredAt,
    licensed: cluster.license !== "",
    settings: cluster.settings,
    members: [...members.values()].map(({ uid, name, addr, rack_id, status, failedAt }) => ({
      uid,
      name,
      addr,
      rack_id,
      status,
      failed_since_ms: failedAt,
    })),
    users: [...users.values()].map(({ name, role }) => ({ name, role })),
    counts: { zones: zones.size, nodes: nodes.size, tokens: tokens.size },
  };
}

async function readBackupFile(path: string): Promise<Buffer> {
  try {
    await using file = await open(path, constants.O_RDONLY | constants.O_NONBLOCK);
    const found = await file.stat();
    if (!found.isFile()) throw new CliError(`${path} is not a regular file`);
    if (found.size > BACKUP_BYTES_MAX)
      throw new CliError(`${path} exceeds the maximum backup size of ${bytes(BACKUP_BYTES_MAX)}`);
    return await file.readFile();
  } catch (error) {
    throw error instanceof CliError ? error : new CliError(`${path} cannot be read (${codeOf(error)})`);
  }
}
