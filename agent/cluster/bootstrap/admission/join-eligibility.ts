import type { JoinHello } from "#agent/cluster/bootstrap/protocol/join-messages.ts";
import { isSameClusterName } from "#shared/cluster/bootstrap/compare-cluster-names.ts";
import { isOlder, isRedisEnterpriseVersion } from "#shared/lib/compare-versions.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { parseMeshAddress } from "#shared/lib/mesh-address.ts";
import { OLDEST_PEER_VERSION } from "#shared/lib/oldest-peer.ts";
import { epochMs, type EpochMs } from "#shared/lib/time.ts";
import { findAddressConflict } from "#shared/registry/queries/host-addresses.ts";
import { membersByUid, nameOf } from "#shared/registry/queries/members.ts";
import { tokenStateOf } from "#shared/registry/queries/join-tokens.ts";
import type { Member, NewMember } from "#shared/registry/records/member.ts";
import type { JoinToken } from "#shared/registry/records/join-token.ts";
import type { RegistryState } from "#shared/registry/state.ts";

export interface ClusterView {
  readonly state: Readonly<RegistryState>;
  readonly isAlive: (peer: MemberId) => boolean;
}

/**
 * Checks the join conditions that shared/registry/reducers/join-admission.ts cannot: the cluster name and version that the
 * joiner expects, and whether a member to be replaced is alive. Throws `config_error` or `node_config_mismatch`.
 */
export function refuseIneligible(
  { state, isAlive }: ClusterView,
  { member, cluster_name, required_version, want_uid }: JoinHello,
): void {
  const name = state.cluster?.name ?? "";
  if (cluster_name !== undefined && !isSameClusterName(cluster_name, name)) {
    const rule = `does not match the cluster being joined, which is named ${name}`;
    throw new AppError("config_error", { field: "cluster.name", rule });
  }
  if (required_version !== undefined && !isRedisEnterpriseVersion(required_version))
    refuseOldMembers(state, required_version);
  const replaced = membersByUid(state).find(({ uid, peer }) => uid === want_uid && peer !== member.peer);
  // A host that rejoins with a new key, e.g. after missing a recovery, may still appear alive under its old key.
  const isSameHost = replaced?.uuid === member.uuid;
  if (replaced !== undefined && replaced.failedAt === null && !state.members.has(member.peer)) {
    const silentS = Math.ceil((state.cluster?.settings.failedAfterMs ?? 0) / 1000);
    const rule = `host ${replaced.name} (uid ${replaced.uid}) has not failed; a host can be replaced only after it has been unreachable for ${silentS} s`;
    throw new AppError("config_error", { field: "node.identity.uid", rule });
  }
  if (replaced !== undefined && !isSameHost && replaced.failedAt !== null && isAlive(replaced.peer)) {
    const rule = `host ${replaced.name} (uid ${replaced.uid}) is responding again and cannot be replaced; its failed status will be cleared shortly`;
    throw new AppError("config_error", { field: "node.identity.uid", rule });
  }
}

/** Throws `config_error` if another member has the joiner's cluster address. Agents on one machine may share it. */
export function refuseDuplicateAddress(state: Readonly<RegistryState>, { member }: JoinHello): void {
  const holder = findAddressConflict(state, member);
  const portsOf = ({ mesh_addrs }: NewMember) =>
    new Set(mesh_addrs.map((one) => parseMeshAddress(one)?.port));
  if (holder === undefined || portsOf(holder).isDisjointFrom(portsOf(member))) return;
  const rule = `${member.addr} is the address of ${holder.name}; name another of this host's with --address, or change the other with \`muster address\``;
  throw new AppError("config_error", { field: "node.identity.addr", rule });
}

/** Error for a joiner named like an unresponsive member, usually the same host before a reinstall. */
export function unresponsiveNameHolderError({
  name,
  uid,
}: Pick<Member, "name" | "uid">): AppError<"config_error"> {
  const rule = `${name} is already a member (uid ${uid}) and is not responding; to replace it with this host, wait until \`muster members\` shows it as failed, then run \`muster join HOST --uid ${uid}\` (in the API, set node.identity.uid to ${uid}); alternatively, run \`muster remove ${name}\` first`;
  return new AppError("config_error", { field: "node.identity.uid", rule });
}

export function tokenRefusal(
  state: Readonly<RegistryState>,
  token: JoinToken | undefined,
  peer: string,
  at: EpochMs,
): AppError | null {
  const denied = (text: string): AppError => new AppError("access_denied", {}, text);
  if (token === undefined)
    return denied("this join token was revoked; an administrator can create a new one");
  if (token.usedBy === peer) return null;
  if (token.usedBy !== null) {
    const name = nameOf(state, token.usedBy);
    return denied(`this join token was already used by ${name}; each host needs its own token`);
  }
  return tokenStateOf(token, logTime(state, at)) === "expired"
    ? denied("this join token has expired; an administrator can create a new one")
    : null;
}

/** Returns the timestamp that a log entry written now would get. Log time never decreases. */
export function logTime(state: Readonly<RegistryState>, now: EpochMs): EpochMs {
  return epochMs(Math.max(state.at, now));
}

function refuseOldMembers(state: Readonly<RegistryState>, required: string): void {
  // The mesh refuses older agents, whatever their records say.
  if (!isOlder(OLDEST_PEER_VERSION, required)) return;
  const old = membersByUid(state).find(({ software_version }) => isOlder(software_version, required));
  if (old === undefined) return;
  const { name, software_version: actual } = old;
  const facts = { setting: "required_version", expected: required, actual };
  const text = `required_version is ${required}, but cluster member ${name} runs ${actual}; upgrade the cluster first, or lower required_version`;
  throw new AppError("node_config_mismatch", facts, text);
}
