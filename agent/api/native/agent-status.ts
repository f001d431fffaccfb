import type { Queries } from "#agent/api/ports.ts";
import type { AgentStatus } from "#shared/contract/native-api.ts";
import type { BootstrapFailure, BootstrapState } from "#shared/cluster/bootstrap/state-machine.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { clocksOff } from "#shared/issues/hosts.ts";
import { byText } from "#shared/lib/canonical-json.ts";
import type { EpochMs } from "#shared/lib/time.ts";
import type { MemberRole } from "#shared/cluster/voters/roles.ts";
import { SUPPORTED_LEVEL } from "#shared/registry/rules-level.ts";
import { membersBlockingLevel, nextLevelOf } from "#shared/registry/queries/rules-level-blockers.ts";
import { nameOf } from "#shared/registry/queries/members.ts";

import { READ_STATUS, defineRoutes, orDeployer } from "./route-access.ts";
import { currentMemberRoles } from "./member-roles.ts";
import { clusterSummary } from "./host-and-cluster-views.ts";
import { isRehearsal } from "#shared/registry/queries/rehearsal.ts";

type Roles = ReturnType<typeof currentMemberRoles>;

/** Reports this agent's bootstrap, cluster and registry status. */
export const statusRoutes = defineRoutes("Agent", (route, { queries, clock }) => {
  route("GET /status", orDeployer(READ_STATUS))
    .describe("getStatus", "Get the status of this agent and its cluster")
    .about(
      "`registry.quorum` shows whether writes can succeed. `registry.missing` lists the voters that are not responding.",
    )
    .handle(async () => {
      const roles = currentMemberRoles(queries);
      return {
        agent: toAgent(queries, roles.get(queries.agent.peer)),
        bootstrap: toBootstrap(queries.bootstrap.state),
        cluster: toCluster(queries, clock.now()),
        registry: toRegistry(queries, roles),
        backups: {
          last_success_ms: queries.backups?.lastSuccessAt ?? null,
          failure: queries.backups?.failure ?? null,
        },
      };
    });
});

function toAgent({ agent, bootstrap, registry }: Queries, role?: MemberRole): AgentStatus["agent"] {
  return {
    name: agent.name,
    peer: agent.peer,
    uuid: agent.uuid,
    uid: bootstrap.uid,
    software_version: agent.softwareVersion,
    role: role ?? null,
    failed_since_ms: registry.members.get(agent.peer)?.failedAt ?? null,
    api_urls: [...agent.apiUrls],
    mesh_addrs: [...agent.meshAddrs],
  };
}

function toBootstrap(state: BootstrapState): AgentStatus["bootstrap"] {
  const failure = failureOf(state);
  return {
    state: state.name,
    reason: reasonOf(state),
    action: "action" in state ? state.action : null,
    started_at_ms: "startedAt" in state ? state.startedAt : null,
    ended_at_ms: "endedAt" in state ? state.endedAt : null,
    error_code: failure?.code ?? null,
    error_details: failure === null ? null : { ...failure.details },
  };
}

/** Returns why the host left its cluster, or what a completed bootstrap left unresolved. */
function reasonOf(state: BootstrapState): string | null {
  if (state.name === "idle") return state.reason ?? null;
  return state.name === "completed" ? (state.doubt ?? null) : null;
}

function failureOf(state: BootstrapState): BootstrapFailure | null {
  if (state.name === "error") return state.failure;
  return state.name === "completed" ? (state.recovery?.failure ?? null) : null;
}

function toCluster(queries: Queries, now: EpochMs): AgentStatus["cluster"] {
  const { registry } = queries;
  const { cluster, members, level } = registry;
  const other = queries.split();
  const logins = queries.logins.status();
  if (cluster === null) return null;
  const failed = [...members.values()].filter(({ failedAt }) => failedAt !== null);
  return {
    ...clusterSummary(cluster),
    ...(isRehearsal(registry) && { rehearsal: true }),
    members: members.size,
    failed: failed.map((member) => member.name).toSorted(byText),
    level,
    next_level: nextLevel(registry, now),
    split: other === null ? null : { incarnation: other.incarnation, host: nameOf(registry, other.peer) },
    clocks: clocksOff({ ...queries, self: queries.agent.peer }).map(({ host, offsetMs }) => ({
      host,
      offset_ms: offsetMs,
    })),
    logins: { ...logins, unreadable: [...logins.unreadable] },
  };
}

function nextLevel(
  registry: Queries["registry"],
  now: EpochMs,
): { level: number; held_back_by: string[] } | null {
  const level = nextLevelOf(registry);
  if (level > SUPPORTED_LEVEL) return null;
  return { level, held_back_by: membersBlockingLevel(registry, level, now).map(({ name }) => name) };
}

function toRegistry(queries: Queries, roles: Roles): AgentStatus["registry"] {
  const { role, term, leader, applied, commit, config, ageMs, quorum, missing, halted, diskFull } =
    queries.status();
  const names = (peers: readonly string[]): string[] => peers.map((peer) => nameOf(queries.registry, peer));
  return {
    role,
    term,
    leader: leader === null ? null : nameOf(queries.registry, leader),
    leader_peer: leader,
    applied,
    commit,
    age_ms: ageMs,
    voters: names(config.voters),
    standbys: names([...roles].flatMap(([peer, role]) => (role === "standby" ? [peer] : []))),
    quorum,
    missing: names(missing),
    halted,
    disk_full: diskFull === undefined ? null : new AppError("disk_full", diskFull).message,
  };
}
