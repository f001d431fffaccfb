import { randomUUID } from "node:crypto";

import type { BootstrapDeps } from "#agent/bootstrap/attempt/deps.ts";
import { preflight, type Preflight } from "#agent/bootstrap/preflight/preflight.ts";
import { survey, type Found } from "#agent/bootstrap/recovery/survey.ts";
import type { HeldCopy } from "#agent/ports/registry.ts";
import type { ClusterIdentity } from "#agent/ports/store.ts";
import type { BootstrapRequest } from "#shared/bootstrap/config.ts";
import { planOf, type RecoveryPlan } from "#shared/bootstrap/recovery.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { recovered } from "#shared/registry/recovery.ts";
import type { RegistryState } from "#shared/registry/state.ts";

// A recovery, from `POST /v1/bootstrap/recover_cluster` on:
// 1. recovery/survey.ts asks all agents that it knows for their copies. These travel by the join protocol, after a proof of an
//    administrator's password: on the mesh, incarnations refuse each other, and the REST API would show verifiers to whoever ends TLS.
// 2. shared/bootstrap/recovery.ts chooses one. A copy is its whole log, applied, known to be committed or not. A backup is written.
// 3. shared/registry/recovery.ts makes the new state. agent/registry/replica.ts writes it with identity, term and an empty log in one
//    batch.
// 4. Only then agent/cluster.ts says hello in the new incarnation. Former members learn of it by a refused hello, or by asking
//    (leaving/membership-check.ts), and shared/bootstrap/split.ts decides whether they give way.

/** Longest wait for the recovered registry to answer; this agent is the only voter. Milliseconds. */
const START_MS_MAX = 15_000;

/** Everything that a recovery decides before it changes anything. */
interface Prepared extends Found {
  readonly plan: RecoveryPlan;
  /** The registry as it will be after the recovery. */
  readonly after: RegistryState;
  readonly chosen: Preflight["chosen"];
}

/**
 * Restarts a cluster that has lost its majority, from the best copy of its registry that is left. The new incarnation has this host as
 * its only voter. Resolves once it is on the disk; until then nothing about this host has changed.
 *
 * Rejects as `survey` does, with path_error when this host's own copy cannot be backed up first, and with access_denied when the
 * request has credentials that are not those of an administrator of the cluster.
 */
export async function recoverCluster(
  deps: BootstrapDeps,
  request: BootstrapRequest,
  signal: AbortSignal,
): Promise<ClusterIdentity> {
  const { runtime, step, log } = deps;
  const prepared = await prepare(deps, request, signal);
  const { own, plan, after, chosen } = prepared;
  await step("backup", () => backUp(deps, prepared));
  signal.throwIfAborted();
  await refuseIfResumed(deps, prepared);
  const identity: ClusterIdentity = {
    clusterId: plan.chosen.clusterId,
    incarnation: plan.incarnation,
    lineage: randomUUID(),
    recoveries: [
      ...(own?.identity.clusterId === plan.chosen.clusterId ? (own.identity.recoveries ?? []) : []),
      { incarnation: plan.chosen.incarnation, index: plan.chosen.index, at: deps.clock.now() },
    ],
    uid: plan.uid,
    contacts: [],
    ...(own?.identity.paths === undefined ? {} : { paths: own.identity.paths }),
    ...chosen,
  };
  const { clusterId, incarnation, uid } = identity;
  const { where, index } = plan.chosen;
  log.warn(
    { clusterId, incarnation, uid, from: where, index, losses: plan.losses },
    "the cluster is recovered",
  );
  try {
    await step("write", () => runtime.recover(identity, after));
  } catch (error) {
    // The write is atomic: the disk holds either the former cluster or the recovered one.
    const held = await deps.identity.cluster().catch(() => null);
    if (held?.lineage !== identity.lineage) throw error;
    log.warn({ err: error }, "the recovery is on the disk, but did not go on from there at once");
  }
  // The recovery cannot be undone any more, so nothing after this point makes the attempt fail.
  try {
    await step("start", () => runtime.registry.readBarrier({ timeoutMs: START_MS_MAX, signal }));
  } catch (error) {
    log.warn({ err: error }, "the recovered registry does not answer yet");
  }
  return identity;
}

/** The plan of the recovery. Asks the same agents, changes nothing, and rejects as the recovery would. */
export async function rehearseRecovery(
  deps: BootstrapDeps,
  request: BootstrapRequest,
  signal: AbortSignal,
): Promise<RecoveryPlan> {
  const { plan } = await prepare(deps, request, signal);
  return plan;
}

async function prepare(
  deps: BootstrapDeps,
  request: BootstrapRequest,
  signal: AbortSignal,
): Promise<Prepared> {
  const { step, clock } = deps;
  const { uid = null, overrideRackId = false } = request.identity;
  const { member, chosen } = await step("preflight", () => preflight(deps, request, signal));
  const found = await step("survey", () => survey(deps, request, signal));
  await refuseWrongCredentials(deps, request, found.state);
  const { choice, state, unseen } = found;
  const { incarnation } = choice;
  const after = recovered(state, { member, uid, overrideRackId, at: clock.now(), incarnation });
  refuseToReplaceAlive(found, after, member.peer);
  const plan = planOf(choice, after, { self: member.peer, unseen });
  return { ...found, plan, after, chosen };
}

/** Recovering this host's own copy needs no credentials. Those that are given must be correct all the same. */
async function refuseWrongCredentials(
  { passwords }: Pick<BootstrapDeps, "passwords">,
  { credentials: { username, password } }: BootstrapRequest,
  { users }: Readonly<RegistryState>,
): Promise<void> {
  if (username === "") return;
  const user = users.get(username) ?? null;
  if ((await passwords.verify(password, user?.verifier ?? null)) && user?.role === "admin") return;
  const text = "the credentials are not those of an administrator in the copy that would be recovered from";
  throw new AppError("access_denied", {}, text);
}

/** This host must not take the uid of a node that answers: that node is not lost and could recover the cluster itself. */
function refuseToReplaceAlive(
  { answered, state }: Found,
  after: Readonly<RegistryState>,
  self: string,
): void {
  const uid = after.members.get(self)?.uid;
  const former = [...state.members.values()].find((member) => member.uid === uid);
  const where = former === undefined ? undefined : answered.get(former.peer);
  if (former === undefined || former.peer === self || where === undefined) return;
  const rule = `the node ${uid} (${former.name}) answers at ${where}; recover the cluster on that host, or name a node that is lost`;
  throw new AppError("config_error", { field: "node.identity.uid", rule });
}

/** Backs up both what the recovery will replace on this host and the copy that it starts from. */
async function backUp(
  { backups, log }: Pick<BootstrapDeps, "backups" | "log">,
  { own, choice, state }: Found,
): Promise<void> {
  if (own !== null) {
    const { path } = await backups.save(own.state, own.identity);
    log.info({ path }, "what this host held was backed up");
  }
  const { source, clusterId, incarnation, lineage } = choice.chosen;
  if (source !== "agent") return; // The own copy was backed up above, and a file is a backup already.
  const history = lineage === undefined ? {} : { lineage };
  try {
    const { path } = await backups.save(state, { clusterId, incarnation, ...history, uid: 1, contacts: [] });
    log.info({ path }, "the copy that is recovered from was backed up");
  } catch (error) {
    // Not fatal: the agent that sent the copy still has it.
    log.warn({ err: error }, "the copy that is recovered from could not be backed up here");
  }
}

/**
 * A last check before the point of no return: has the cluster had a leader since the survey? What that leader acknowledged must not be
 * lost. Entries that the chosen copy has as well do not count, because members without a leader still pull from each other.
 */
async function refuseIfResumed(
  { runtime }: Pick<BootstrapDeps, "runtime">,
  { own, choice, state }: Found,
): Promise<void> {
  const now = own === null ? null : ((await runtime.copy())?.state ?? null);
  const unchanged = own === null || (now !== null && isCovered(now, own, { choice, state }));
  if (unchanged && runtime.registry.status().leader === null) return;
  const rule = "this host's own cluster has gone on meanwhile; it is not lost";
  throw new AppError("config_error", { field: "action", rule });
}

/** Whether the recovery keeps every entry that this host holds now. */
function isCovered(
  { term, index }: Readonly<RegistryState>,
  own: HeldCopy,
  { choice: { chosen }, state }: Pick<Found, "choice" | "state">,
): boolean {
  if (term === own.state.term && index === own.state.index) return true;
  const { clusterId, incarnation } = own.identity;
  const sameIncarnation = chosen.clusterId === clusterId && chosen.incarnation === incarnation;
  return sameIncarnation && (term < state.term || (term === state.term && index <= state.index));
}
