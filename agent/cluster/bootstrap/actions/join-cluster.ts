import { rollBack } from "./roll-back.ts";
import type { BootstrapDeps } from "#agent/cluster/bootstrap/attempt/dependency-interfaces.ts";
import { withRetries } from "#agent/cluster/bootstrap/attempt/retry.ts";
import {
  authenticate,
  receiveDryRunResult,
  receiveVerdict,
  type JoinApplication,
  type AuthenticatedCluster,
} from "#agent/cluster/bootstrap/joining/join-client.ts";
import { createJoinProver } from "#agent/cluster/bootstrap/joining/client-auth.ts";
import { requiredVersionOf } from "#agent/cluster/bootstrap/joining/required-version.ts";
import { tryMembers } from "#agent/cluster/bootstrap/joining/try-each-member.ts";
import { addressesOf } from "#agent/cluster/bootstrap/preflight/build-member-record.ts";
import { preflight, type Preflight } from "#agent/cluster/bootstrap/preflight/preflight.ts";
import type { JoinResult } from "#agent/cluster/bootstrap/protocol/join-messages.ts";
import type { ClusterIdentity } from "#agent/ports/cluster-stores.ts";
import type { NonMemberChannel } from "#agent/ports/mesh-transport.ts";
import type { BootstrapRequest } from "#shared/cluster/bootstrap/request-types.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { familyOf } from "#shared/lib/ip-address.ts";
import type { NewMember } from "#shared/registry/records/member.ts";

// Steps of a join, starting at `POST /v1/bootstrap/join_cluster`:
// 1. agent/api/bootstrap-access.ts authorizes the caller. The driver persists the state `initiated` before the 200
//   response.
// 2. preflight/ checks paths and addresses. discovery/ resolves the request's API addresses to peer ids; a token
//   already contains them.
// 3. agent/cluster/bootstrap/joining/join-client.ts and the sponsor (the admitting member,
//   agent/cluster/bootstrap/admission/join-server.ts) authenticate each other over agent/cluster/mesh/join-channel.ts;
//   agent/cluster/bootstrap/admission/verify-token-or-login.ts verifies the join token, password or certificate. The sponsor
//   authenticates before it reveals cluster data, and refuses only after refreshing its registry. It compares clocks,
//   refuses a host that has a member's key without its store (it would have lost its votes and acknowledged entries),
//   and applies shared/registry/reducers/join-admission.ts.
// 4. The sponsor commits `member.add` and returns the cluster identity, the uid and the peers. A dry run stops before
//   this step.
// 5. agent/wiring/cluster-membership-sync.ts saves the identity and pulls the log. Once the log contains this host's join,
//   agent/cluster/bootstrap/joining/member-record-updater.ts marks the member `active`.

const CATCH_UP_TIMEOUT_MS = 60_000;

interface Admitted extends AuthenticatedCluster {
  readonly verdict: JoinResult;
}

/**
 * Joins the cluster at one of the requested addresses. Resolves once the local registry includes this host's join.
 * Rolls back local changes on failure. A member record that was already committed is harmless: the host gets the same
 * uid next time and cannot vote until its bootstrap completes (see `MemberRecordUpdater`).
 */
export async function joinCluster(
  deps: BootstrapDeps,
  request: BootstrapRequest,
  signal: AbortSignal,
): Promise<ClusterIdentity> {
  const { step } = deps;
  const { member, chosen } = await step("preflight", () => preflight(deps, request, signal));
  const prover = createJoinProver(deps, request.credentials);
  const runProtocol = async (channel: NonMemberChannel): Promise<Admitted> => {
    const application = await applicationOf(deps, request, member, channel);
    const cluster = await step("authenticate", () =>
      authenticate({ prover, clock: deps.clock }, channel, application, signal),
    );
    return { ...cluster, verdict: await step("admit", () => receiveVerdict(channel, signal)) };
  };
  return withRetries(deps, request, signal, async () => {
    const admitted = await tryMembers(deps, request, prover, runProtocol, signal);
    return step("catch_up", () => followAndCatchUp(deps, admitted, chosen, signal));
  });
}

/** Checks, without changing anything, whether the cluster would admit this host. Rejects with the reason if not. */
export async function dryRunJoin(
  deps: BootstrapDeps,
  request: BootstrapRequest,
  signal: AbortSignal,
): Promise<void> {
  const { member } = await preflight(deps, request, signal);
  const prover = createJoinProver(deps, request.credentials);
  const runProtocol = async (channel: NonMemberChannel): Promise<void> => {
    const application = await applicationOf(deps, request, member, channel);
    await authenticate({ prover, clock: deps.clock }, channel, { ...application, rehearse: true }, signal);
    await receiveDryRunResult(channel, signal);
  };
  await tryMembers(deps, request, prover, runProtocol, signal);
}

/** The host applies with the address from which it has reached the cluster, unless the request names one. */
async function applicationOf(
  deps: BootstrapDeps,
  { clusterName, identity, requiredVersion }: BootstrapRequest,
  member: NewMember,
  { remoteAddress }: NonMemberChannel,
): Promise<JoinApplication> {
  const { uid, overrideRackId } = identity;
  // A name may resolve to IPv6 by chance, where a host's address is often temporary, and containers have no ports.
  const isRouted =
    remoteAddress !== undefined && (familyOf(remoteAddress) === "ipv4" || familyOf(member.addr) === "ipv6");
  const joinedFrom = isRouted ? await deps.transport.sourceAddressFor?.(remoteAddress) : null;
  const addresses = addressesOf(deps, identity, joinedFrom);
  await deps.requireTunnel?.(member.name, [addresses.addr]);
  return {
    member: { ...member, ...addresses },
    ...(uid === undefined ? {} : { want_uid: uid }),
    ...(overrideRackId === undefined ? {} : { override_rack_id: overrideRackId }),
    ...(clusterName === undefined ? {} : { cluster_name: clusterName }),
    required_version: requiredVersionOf(requiredVersion),
  };
}

async function followAndCatchUp(
  deps: BootstrapDeps,
  { clusterId, incarnation, verdict }: Admitted,
  chosen: Preflight["chosen"],
  signal: AbortSignal,
): Promise<ClusterIdentity> {
  const contacts = verdict.contacts
    .filter(({ peer }) => peer !== deps.host.peer)
    .map(({ peer, mesh_addrs }) => ({ peer, meshAddrs: mesh_addrs }));
  const { uid, lineage } = verdict;
  const identity: ClusterIdentity = {
    clusterId,
    incarnation,
    ...(lineage === undefined ? {} : { lineage }),
    uid,
    contacts,
    ...chosen,
  };
  const { runtime } = deps;
  try {
    await runtime.follow(identity);
    await runtime.registry.waitForIndex(verdict.join_index, { timeoutMs: CATCH_UP_TIMEOUT_MS, signal });
    signal.throwIfAborted();
    const { peer } = deps.host;
    if (!runtime.registry.state.members.has(peer)) throw new AppError("member_removed", { peer });
    return identity;
  } catch (error) {
    await rollBack(deps);
    throw error;
  }
}
