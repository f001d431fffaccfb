import { Type } from "typebox";

import { membersByUid } from "#shared/registry/queries/members.ts";
import { SETTINGS_DEFAULT } from "#shared/registry/records/cluster.ts";
import { Peer } from "#shared/registry/records/shared-field-schemas.ts";
import { HostParameterOverrides, omitEmpty } from "#shared/registry/records/instance-policy.ts";
import type { Member } from "#shared/registry/records/member.ts";
import { done, refuse, recordSet } from "./result-types.ts";
import { rule } from "./define-command.ts";
import type { RegistryState } from "#shared/registry/state.ts";

const NewRole = {
  peer: Peer,
  role: Type.Enum(["candidate", "regular", "drained", "offline"]),
  /** Allows promoting another host to voter candidate if too few would remain. */
  promote: Type.Boolean(),
  /** Whether the member is leader, candidate and reachable, per the submitting agent; not in the registry. */
  leads: Type.Boolean(),
  candidate: Type.Boolean(),
  answers: Type.Boolean(),
};

/**
 * Sets a member's role by Ganeti's rules (`OP_NODE_SET_PARAMS`). Returns the changed flags
 * (`master_candidate=False,offline=True`) and the names of members promoted to candidate.
 */
const assignRole = rule(NewRole, (state, command) => {
  const { peer, role, leads, answers: isReachable } = command;
  const existing = state.members.get(peer);
  if (existing === undefined) return refuse("member_not_found", { peer });
  if (leads) return refuse("member_leads", { name: existing.name });
  const before = existing.outOfService ?? (command.candidate ? "candidate" : "regular");
  if (role === before) return done([], { changed: "", promoted: "" });
  if (before === "offline" && !isReachable) return refuse("peer_unreachable", { peer: existing.name });

  const { needed, left, barred } = candidatesWithout(state, existing);
  const missing = before === "candidate" ? Math.max(0, needed - left) : 0;
  if (missing > 0 && !command.promote) return refuse("too_few_candidates", { left, needed });
  const promoted = barred.slice(0, missing);
  for (const other of promoted) state.members.set(other.peer, withRole(other, {}));

  // A host returning to service becomes a candidate automatically if the pool is not full.
  const returns = role === "regular" && before !== "candidate";
  const isCandidate = role === "candidate" || (returns && left < poolSize(state));
  state.members.set(
    peer,
    withRole(existing, {
      ...(role === "drained" || role === "offline" ? { outOfService: role } : {}),
      ...(role === "candidate" ? { candidacy: "always" } : {}),
      ...(role === "regular" && !returns ? { candidacy: "never" } : {}),
    }),
  );
  const flags = [
    ["master_candidate", before === "candidate", isCandidate],
    ["drained", before === "drained", role === "drained"],
    ["offline", before === "offline", role === "offline"],
  ] as const;
  const changed = flags.flatMap(([flag, was, is]) =>
    was === is ? [] : [`${flag}=${is ? "True" : "False"}`],
  );
  return done(
    [peer, ...promoted.map((other) => other.peer)].map((id) => recordSet("members", id)),
    { changed: changed.join(), promoted: promoted.map(({ name }) => name).join() },
  );
});

const configureHost = rule(
  { peer: Peer, host_parameters: HostParameterOverrides },
  (state, { peer, host_parameters }) => {
    const member = state.members.get(peer);
    if (member === undefined) return refuse("member_not_found", { peer });
    const { hostParameters: _before, ...existing } = member;
    state.members.set(peer, { ...existing, ...omitEmpty({ hostParameters: host_parameters }) });
    return done([recordSet("members", peer)]);
  },
);

export const memberRoleRules = {
  "member.assign_role": assignRole,
  "member.set_host_parameters": configureHost,
};

/** Counts remaining and required voter candidates without this member. `barred` ones could be promoted. */
function candidatesWithout(state: RegistryState, member: Member) {
  const others = membersByUid(state).filter(
    ({ peer, status, outOfService }) =>
      peer !== member.peer && status === "active" && outOfService === undefined,
  );
  const barred = others.filter(({ candidacy }) => candidacy === "never");
  return { needed: Math.min(poolSize(state), others.length), left: others.length - barred.length, barred };
}

function poolSize({ cluster }: RegistryState): number {
  return (cluster?.settings ?? SETTINGS_DEFAULT).candidatePoolSize;
}

function withRole(
  { outOfService: _service, candidacy: _candidacy, ...existing }: Member,
  role: Pick<Member, "outOfService" | "candidacy">,
): Member {
  return { ...existing, ...role };
}
