import { rollBack } from "./roll-back.ts";
import type { BootstrapDeps } from "#agent/bootstrap/attempt/deps.ts";
import { withRetries } from "#agent/bootstrap/attempt/retry.ts";
import {
  authenticate,
  receiveRehearsed,
  receiveVerdict,
  type Application,
  type ProvenCluster,
} from "#agent/bootstrap/joining/join-client.ts";
import { proverOf } from "#agent/bootstrap/joining/prover.ts";
import { trySponsors } from "#agent/bootstrap/joining/try-sponsors.ts";
import { preflight, type Preflight } from "#agent/bootstrap/preflight/preflight.ts";
import type { JoinVerdict } from "#agent/bootstrap/protocol/join-messages.ts";
import type { ClusterIdentity } from "#agent/ports/store.ts";
import type { StrangerChannel } from "#agent/ports/transport.ts";
import type { BootstrapRequest } from "#shared/bootstrap/config.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { NewMember } from "#shared/registry/records/member.ts";

// A join, from `POST /v1/bootstrap/join_cluster` on:
// 1. agent/api/bootstrap-door.ts lets the caller in. The driver has the state `initiated` on disk before the caller gets its 200.
// 2. preflight/ tests paths and addresses. discovery/ asks the request's API addresses for a peer id; a token names peers by itself.
// 3. Over agent/mesh/join-channel.ts, joining/join-client.ts and admission/sponsor.ts prove themselves to each other. The sponsor does so
//    before it tells anything of the cluster, and refuses only by a copy that it has just brought up to date. It compares clocks, refuses a
//    host with a member's key but not its store, which would break what it once promised, and applies
//    shared/registry/reducers/admission.ts.
// 4. The sponsor commits `member.add`, and answers with the cluster's identity, the uid and the peers. A rehearsal stops before that.
// 5. agent/cluster.ts saves the identity and pulls the log. Once that holds the own joining, joining/announcer.ts makes the member
//    `active`.

/** Longest wait for the registry to arrive up to this host's own joining. Milliseconds. */
const CATCH_UP_MS_MAX = 60_000;

/** The cluster has admitted this host. */
interface Admitted extends ProvenCluster {
  readonly verdict: JoinVerdict;
}

/**
 * Makes this host a member of the cluster at one of the named addresses. Resolves once this host holds the registry up to its own
 * joining. Undoes its changes on this host when it fails. The member record that the cluster may have committed by then does no harm:
 * the host gets the same uid next time, and has no vote until its bootstrap is completed (see Announcer).
 */
export async function joinCluster(
  deps: BootstrapDeps,
  request: BootstrapRequest,
  signal: AbortSignal,
): Promise<ClusterIdentity> {
  const { step } = deps;
  const { member, chosen } = await step("preflight", () => preflight(deps, request, signal));
  const application = applicationOf(request, member);
  const prover = proverOf(deps, request.credentials);
  const converse = async (channel: StrangerChannel): Promise<Admitted> => {
    const cluster = await step("authenticate", () =>
      authenticate({ prover, clock: deps.clock }, channel, application, signal),
    );
    return { ...cluster, verdict: await step("admit", () => receiveVerdict(channel, signal)) };
  };
  return withRetries(deps, request, signal, async () => {
    const admitted = await trySponsors(deps, request, prover, converse, signal);
    return step("catch_up", () => follow(deps, admitted, chosen, signal));
  });
}

/** Asks the cluster whether it would admit this host now. Changes nothing. Rejects with the reason when it would not. */
export async function rehearseJoin(
  deps: BootstrapDeps,
  request: BootstrapRequest,
  signal: AbortSignal,
): Promise<void> {
  const { member } = await preflight(deps, request, signal);
  const application: Application = { ...applicationOf(request, member), rehearse: true };
  const prover = proverOf(deps, request.credentials);
  const converse = async (channel: StrangerChannel): Promise<void> => {
    await authenticate({ prover, clock: deps.clock }, channel, application, signal);
    await receiveRehearsed(channel, signal);
  };
  await trySponsors(deps, request, prover, converse, signal);
}

function applicationOf(
  { clusterName, identity, requiredVersion }: BootstrapRequest,
  member: NewMember,
): Application {
  const { uid, overrideRackId } = identity;
  return {
    member,
    ...(uid === undefined ? {} : { want_uid: uid }),
    ...(overrideRackId === undefined ? {} : { override_rack_id: overrideRackId }),
    ...(clusterName === undefined ? {} : { cluster_name: clusterName }),
    ...(requiredVersion === undefined ? {} : { required_version: requiredVersion }),
  };
}

/** Becomes a follower in the cluster and waits for the registry. */
async function follow(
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
    await runtime.registry.waitForIndex(verdict.join_index, { timeoutMs: CATCH_UP_MS_MAX, signal });
    signal.throwIfAborted();
    const { peer } = deps.host;
    if (!runtime.registry.state.members.has(peer)) throw new AppError("member_removed", { peer });
    return identity;
  } catch (error) {
    await rollBack(deps);
    throw error;
  }
}
