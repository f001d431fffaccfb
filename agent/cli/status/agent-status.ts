import { callApi, type Target } from "#agent/cli/client/api-client.ts";
import { listDatabases } from "#agent/cli/databases/database-list-and-backups.ts";
import { keyValueTable } from "#agent/cli/output/format-table.ts";
import type { OverdueBackupSet } from "#shared/contract/databases.ts";
import type { HostRow } from "#shared/contract/issues-and-diagnostics.ts";
import type { AgentStatus } from "#shared/contract/native-api.ts";

export function readStatus(target: Target): Promise<AgentStatus> {
  return callApi(target, "GET /status");
}

export async function readStatusWithOverdueBackups(
  target: Target,
): Promise<{ readonly status: AgentStatus; readonly late: readonly OverdueBackupSet[] }> {
  const status = await readStatus(target);
  if (status.cluster === null) return { status, late: [] };
  // Still return the agent's status if the databases cannot be queried.
  const late = await listDatabases(target).then(
    (found) => found.late,
    () => [],
  );
  return { status, late };
}

type Row = readonly [string, string];

/** Formats the agent and quorum summary at the top of `muster status`. */
export function agentTable(status: AgentStatus, hosts: readonly HostRow[]): string {
  const quorum: Row[] = status.cluster === null ? [] : [["quorum", quorumText(status.registry, hosts)]];
  return keyValueTable([...agentRows(status), ...quorum]);
}

function quorumText({ voters, quorum, missing }: AgentStatus["registry"], hosts: readonly HostRow[]): string {
  // A host that is cut off takes long to declare the others dead, since none confirms its suspicion.
  const unresponsive = hosts
    .filter(({ liveness }) => (quorum ? liveness === "dead" || liveness === "left" : liveness !== "alive"))
    .map(({ name }) => name);
  const reachable = voters.filter(
    (name) => !unresponsive.includes(name) && (quorum || !missing.includes(name)),
  ).length;
  const needed = Math.floor(voters.length / 2) + 1;
  const summary =
    voters.length === 1 && reachable === 1
      ? "the only voter is reachable"
      : `${reachable} of ${voters.length} voters reachable`;
  if (reachable < needed) return `NO: ${summary}, ${needed} required`;
  if (!quorum) return `${summary}, but no leader is known`;
  const spare = reachable - needed;
  return `yes: ${summary}; can tolerate ${spare} voter ${spare === 1 ? "failure" : "failures"}`;
}

function agentRows({ agent, bootstrap, cluster, registry }: AgentStatus): Row[] {
  const rows: Row[] = [
    ["agent", `${agent.name} ${agent.software_version}`],
    ["peer id", agent.peer],
    ["API", agent.api_urls.join(" ")],
    ["bootstrap", bootstrap.state + reasonOf(bootstrap)],
    ["cluster", cluster === null ? "none" : nameOf(cluster)],
  ];
  if (cluster !== null) {
    rows.push(
      ["role", agent.role ?? registry.role],
      ["leader", registry.leader ?? "none known"],
      ["voters", registry.voters.join(" ")],
      ["standbys", registry.standbys.length === 0 ? "none" : registry.standbys.join(" ")],
      ["failed", cluster.failed.length === 0 ? "none" : cluster.failed.join(" ")],
      ["rules level", levelOf(cluster)],
      ["applied", `${registry.applied} of ${registry.commit}, ${age(registry.age_ms)}`],
      ["writes", writesOf(registry)],
    );
  }
  return rows;
}

/** Formats the status of an agent that is in no cluster, and so has no issue list. */
export function statusTable(status: AgentStatus): string {
  const { halted } = status.registry;
  return keyValueTable([...agentRows(status), ...(halted === null ? [] : [["HALTED", halted] as const])]);
}

function reasonOf({ state, error_code, reason }: AgentStatus["bootstrap"]): string {
  if (error_code !== null)
    return state === "completed" ? ` (a recovery failed: ${error_code})` : ` (${error_code})`;
  return reason === null ? "" : ` (${reason})`;
}

function writesOf({ quorum, missing, disk_full: full }: AgentStatus["registry"]): string {
  if (full !== null) return `refused: ${full}`;
  return quorum ? "yes" : `no quorum; unreachable voters: ${missing.join(" ")}`;
}

function levelOf({ level, next_level: next }: NonNullable<AgentStatus["cluster"]>): string {
  if (next === null) return String(level);
  if (next.held_back_by.length === 0) return `${level}; moving to level ${next.level}`;
  return `${level}; to reach level ${next.level}, upgrade: ${next.held_back_by.join(" ")}`;
}

function nameOf({ name, members, incarnation, rehearsal }: NonNullable<AgentStatus["cluster"]>): string {
  return `${name}, ${members} members${incarnation === 1 ? "" : `, incarnation ${incarnation}`}${rehearsal ? ", REHEARSAL" : ""}`;
}

function age(ms: number | null): string {
  return ms === null ? "of unknown age" : `${Math.round(ms)} ms old`;
}
