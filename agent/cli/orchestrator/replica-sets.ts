import type { Command } from "commander";

import { parserOf, type Target } from "#agent/cli/client/api-client.ts";
import { callOrchestrator } from "#agent/cli/client/orchestrator-client.ts";
import { fetchAndPrint, defaultCommand } from "#agent/cli/command/connection-options.ts";
import { formatOverdueBackup } from "#agent/cli/output/format-backups.ts";
import { bytes, table, formatTime } from "#agent/cli/output/format-table.ts";
import {
  ReplicaSets,
  ReplicaSetStatus,
  type NodeStatus,
  type SetBackup,
  type DurabilityStatus,
} from "#shared/contract/tarantool-orchestrator.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";

import { replicaSetChangeCommands } from "./replica-set-changes.ts";

interface Replica {
  readonly replicaset: string;
  readonly uuid: string;
  readonly hostname: string;
  readonly name: string;
  readonly uri: string;
  /** `off` means that the node belongs to the replica set but neither replicates nor serves clients. */
  readonly role: "master" | "replica" | "off";
  /** The database node's status; null if it is unreachable. */
  readonly status: string | null;
  readonly total_rps: number | null;
  /** The configuration version that the node has applied; null if none or unknown. */
  readonly applied_version: number | null;
  /** Why the node has not applied the latest configuration version. */
  readonly error: string | null;
  readonly warning: string | null;
  readonly copies: NonNullable<NodeStatus["copies"]>;
  /** The replica set's durability mode. Null on replicas and while the primary is unresponsive. */
  readonly promise: DurabilityStatus | null;
  /** The replica set's name for applications. Set only on the primary, where null means they use the uuid. */
  readonly replicaset_name: string | null;
  /** The replica set's backup status. Set only on the primary, and null if backups are disabled. */
  readonly backup: SetBackup | null;
}

export function replicaSetCommands(program: Command): void {
  const sets = program
    .command("replicasets")
    .description("manage replica sets of database nodes")
    .addHelpText(
      "after",
      "\nChanges are staged: review them with `muster topology diff`, then run `muster topology apply`.",
    );

  defaultCommand(sets, "list", "list the replica sets and the status of their replicas").action(
    fetchAndPrint(listReplicas, replicasTable),
  );

  replicaSetChangeCommands(sets);
}

async function listReplicas(target: Target): Promise<readonly Replica[]> {
  const sets = await callOrchestrator(target, "GET", "replicaset", parserOf(ReplicaSets));
  const { cluster } = await callOrchestrator(target, "GET", "replicaset/status", parserOf(ReplicaSetStatus));
  const all = cluster.storages.flatMap((storage) => [storage, ...storage.replicas]);
  const byUuid = new Map(all.map((node) => [node.uuid, node]));
  const primaries = new Set(cluster.storages.map(({ uuid }) => uuid));
  const setDetails = new Map(
    cluster.storages.map(({ uuid, promise: durability = null, backup = null, replicaset_name = null }) => [
      uuid,
      { promise: durability, backup, replicaset_name },
    ]),
  );
  return Object.entries(sets).flatMap(([replicaset, nodes]) =>
    Object.entries(nodes).map(([uuid, { hostname, name, uri, off }]) => {
      const {
        status = null,
        total_rps = null,
        applied_version = null,
        error = null,
        warning = null,
        copies = [],
      } = byUuid.get(uuid) ?? {};
      const role = primaries.has(uuid) ? "master" : off ? "off" : "replica";
      return {
        replicaset,
        uuid,
        hostname,
        name,
        uri,
        role,
        status,
        total_rps,
        applied_version,
        error,
        warning,
        copies,
        ...(setDetails.get(uuid) ?? { promise: null, backup: null, replicaset_name: null }),
      };
    }),
  );
}

function durabilityText({ wanted: desired, holds, may_lose, unit, port }: DurabilityStatus): string {
  const loss =
    may_lose === null ? "all writes since the other replicas were last connected" : `${may_lose} ${unit}`;
  const now =
    holds === "safe"
      ? `safe: a failover loses no writes${port === undefined ? "" : ` sent to port ${port}`}`
      : `fast: a failover now may lose ${loss}`;
  return desired === holds
    ? now
    : `${now} (the change to ${desired} is not in effect yet; it may still be staged)`;
}

function replicasTable(replicas: readonly Replica[]): string {
  if (replicas.length === 0) return "no replica sets; create one with `muster replicasets create NODES`";
  const rows = replicas.map(({ replicaset, hostname, name, role, status, total_rps, uri }) => [
    replicaset,
    name,
    hostname,
    role === "master" ? "primary" : role,
    status ?? "unreachable",
    total_rps === null ? "-" : String(Math.round(total_rps)),
    uri,
  ]);
  const errors = replicas.flatMap(({ name, applied_version: version, error }) => {
    const progress =
      version === null ? "has not applied a topology version yet" : `is still on topology version ${version}`;
    return error === null ? [] : [escapeControls(`${name} ${progress}: ${error}`)];
  });
  const warnings = replicas.flatMap(({ name, warning }) =>
    warning === null ? [] : [escapeControls(`${name}: ${warning}`)],
  );
  const late = replicas.flatMap(({ replicaset, name, backup }) =>
    backup?.late === true ? [`LATE  ${formatOverdueBackup({ ...backup, replicaset, nodes: [name] })}`] : [],
  );
  const durabilityLines = replicas.flatMap(({ name, promise: durability }) =>
    durability === null ? [] : [escapeControls(`durability of ${name} is ${durabilityText(durability)}`)],
  );
  const names = replicas.flatMap(({ replicaset, replicaset_name: setName }) =>
    setName === null ? [] : [escapeControls(`replica set ${replicaset} is named ${setName}`)],
  );
  const copies = replicas.flatMap(({ hostname, name, copies: retained }) =>
    retained.map(({ path, at_ms, bytes: size, reason }) =>
      escapeControls(
        `${name} was resynced at ${formatTime(at_ms)} (${reason}); its previous data is retained on ${hostname} in ${path}, ${bytes(size)}`,
      ),
    ),
  );
  return [
    table(["REPLICASET", "NODE", "HOST", "ROLE", "STATUS", "REQUESTS/S", "URI"], rows),
    ...names,
    ...durabilityLines,
    ...errors,
    ...warnings,
    ...late,
    ...copies,
  ].join("\n");
}
