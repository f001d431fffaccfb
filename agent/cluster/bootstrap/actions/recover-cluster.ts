import { randomUUID } from "node:crypto";

import type { BootstrapDeps } from "#agent/cluster/bootstrap/attempt/dependency-interfaces.ts";
import { addressesOf } from "#agent/cluster/bootstrap/preflight/build-member-record.ts";
import { preflight, type Preflight } from "#agent/cluster/bootstrap/preflight/preflight.ts";
import {
  findRecoverySource,
  type RecoverySource,
} from "#agent/cluster/bootstrap/recovery/find-registry-copies.ts";
import type { LocalRegistryCopy } from "#agent/ports/registry.ts";
import type { ClusterIdentity } from "#agent/ports/cluster-stores.ts";
import type { BootstrapRequest } from "#shared/cluster/bootstrap/request-types.ts";
import { buildRecoveryPlan, type RecoveryPlan } from "#shared/cluster/bootstrap/recovery-planning.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { recoverState } from "#shared/registry/build-recovered-state.ts";
import type { RegistryState } from "#shared/registry/state.ts";

// Steps of a recovery, starting at `POST /v1/bootstrap/recover_cluster`:
// 1. agent/cluster/bootstrap/recovery/find-registry-copies.ts queries all known agents for their registry copies. Copies are sent over the
//   join protocol after proof of an administrator's password, because the mesh refuses links between incarnations and
//   the REST API would expose password verifiers to a TLS terminator.
// 2. shared/cluster/bootstrap/recovery-planning.ts chooses a copy. A copy has its whole log applied, including entries not known to be
//   committed. A backup is written.
// 3. shared/registry/build-recovered-state.ts builds the new state. agent/cluster/registry/registry-node.ts writes it with the identity, the term
//   and an empty log in one batch.
// 4. Only then does agent/wiring/cluster-membership-sync.ts use the new incarnation on the mesh. Former members detect it through a refused
//   handshake or by polling (agent/cluster/bootstrap/leaving/removal-detector.ts), and shared/cluster/bootstrap/split-brain.ts decides
//   whether they yield to it.

/** Timeout for the first read of the recovered registry, in which this agent is the only voter. */
const START_TIMEOUT_MS = 15_000;

/** Everything that a cluster recovery decides before it changes anything. */
interface PreparedRecovery extends RecoverySource {
  readonly plan: RecoveryPlan;
  readonly recoveredState: RegistryState;
  readonly chosen: Preflight["chosen"];
}

/**
 * Restarts a cluster that has lost quorum from the best remaining copy of its registry, with this host as the only
 * voter of the new incarnation. Resolves once that is persisted; until then the host is unchanged.
 *
 * Rejects like `findRecoverySource`, with `path_error` if the local copy cannot be backed up first, and with
 * `access_denied` if the request carries credentials that are not a cluster administrator's.
 */
export async function recoverCluster(
  deps: BootstrapDeps,
  request: BootstrapRequest,
  signal: AbortSignal,
): Promise<ClusterIdentity> {
  const { runtime, step, log } = deps;
  const prepared = await prepare(deps, request, signal);
  const { own, plan, recoveredState, chosen } = prepared;
  await step("backup", () => backUp(deps, prepared));
  await prepared.restoreLoginKeys?.();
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
    { clusterId, incarnation, uid, from: where, index, losses: plan.losses, warnings: plan.warnings },
    "recovering the cluster",
  );
  try {
    await step("write", () => runtime.recover(identity, recoveredState));
  } catch (error) {
    // The write is atomic: the disk holds either the former cluster or the recovered one.
    const held = await deps.identity.cluster().catch(() => null);
    if (held?.lineage !== identity.lineage) throw error;
    log.warn({ err: error }, "recovery was persisted but the cluster did not start immediately");
  }
  // The recovery cannot be undone any more, so nothing after this point makes the attempt fail.
  try {
    await step("start", () => runtime.registry.readBarrier({ timeoutMs: START_TIMEOUT_MS, signal }));
  } catch (error) {
    log.warn({ err: error }, "recovered registry is not responding yet");
  }
  return identity;
}

/** Returns the recovery plan without changing anything. Queries agents and rejects as a real recovery would. */
export async function dryRunRecovery(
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
): Promise<PreparedRecovery> {
  const { step, clock } = deps;
  const { uid = null, overrideRackId = false } = request.identity;
  const { member, chosen } = await step("preflight", () => preflight(deps, request, signal));
  const found = await step("survey", () => findRecoverySource(deps, request, signal));
  await refuseWrongCredentials(deps, request, found.state);
  const { choice, state, unseen } = found;
  const { incarnation } = choice;
  const own = { ...member, ...addressesOf(deps, request.identity, state.members.get(member.peer)?.addr) };
  const recoveredState = recoverState(state, {
    member: own,
    uid,
    overrideRackId,
    isRehearsal: request.isRehearsal === true,
    at: clock.now(),
    incarnation,
    lineage: randomUUID(),
  });
  refuseToReplaceAlive(found, recoveredState, member.peer);
  const plan = buildRecoveryPlan(choice, recoveredState, { self: member.peer, unseen });
  return { ...found, plan, recoveredState, chosen };
}

/** Verifies the credentials, if any are given. Recovering from the local registry copy requires none. */
async function refuseWrongCredentials(
  { passwords }: Pick<BootstrapDeps, "passwords">,
  { credentials: { username, password } }: BootstrapRequest,
  { users }: Readonly<RegistryState>,
): Promise<void> {
  if (username === "") return;
  const user = users.get(username) ?? null;
  if ((await passwords.verify(password, user?.verifier ?? null)) && user?.role === "admin") return;
  const text =
    "the credentials do not match an administrator in the copy of the registry chosen for recovery";
  throw new AppError("access_denied", {}, text);
}

/** Refuses a recovery that takes the uid of a responding member, which is not lost and could run it itself. */
function refuseToReplaceAlive(
  { responders, state }: RecoverySource,
  after: Readonly<RegistryState>,
  self: string,
): void {
  const uid = after.members.get(self)?.uid;
  const former = [...state.members.values()].find((member) => member.uid === uid);
  const where = former === undefined ? undefined : responders.get(former.peer);
  if (former === undefined || former.peer === self || where === undefined) return;
  const rule = `host ${former.name} (uid ${uid}) is still responding at ${where}; recover the cluster on that host, or specify the uid of a lost host`;
  throw new AppError("config_error", { field: "node.identity.uid", rule });
}

/** Backs up both what the recovery will replace on this host and the copy that it starts from. */
async function backUp(
  { backups, log }: Pick<BootstrapDeps, "backups" | "log">,
  { own, choice, state }: RecoverySource,
): Promise<void> {
  if (own !== null) {
    const { path } = await backups.save(own.state, own.identity);
    log.info({ path }, "backed up the local registry");
  }
  const { source, clusterId, incarnation, lineage } = choice.chosen;
  if (source !== "agent") return; // The local registry copy was backed up above, and a recovery file is already a backup.
  const history = lineage === undefined ? {} : { lineage };
  try {
    const { path } = await backups.save(state, { clusterId, incarnation, ...history, uid: 1, contacts: [] });
    log.info({ path }, "backed up the recovery source");
  } catch (error) {
    // A failed backup is not fatal here: the agent that sent the registry copy still has it.
    log.warn({ err: error }, "failed to back up the recovery source locally");
  }
}

/**
 * Aborts the recovery, just before it becomes irreversible, if the cluster has had a leader since the survey: writes
 * acknowledged by that leader must not be lost. New entries that the chosen copy also has are ignored, because
 * leaderless members still pull from each other.
 */
async function refuseIfResumed(
  { runtime }: Pick<BootstrapDeps, "runtime">,
  { own, choice, state }: RecoverySource,
): Promise<void> {
  const now = own === null ? null : ((await runtime.copy())?.state ?? null);
  const unchanged = own === null || (now !== null && isCovered(now, own, { choice, state }));
  if (unchanged && runtime.registry.status().leader === null) return;
  const rule = "this host's cluster has become active again and does not need recovery";
  throw new AppError("config_error", { field: "action", rule });
}

/** Whether the cluster recovery keeps every log entry that this host holds now. */
function isCovered(
  { term, index }: Readonly<RegistryState>,
  own: LocalRegistryCopy,
  { choice: { chosen }, state }: Pick<RecoverySource, "choice" | "state">,
): boolean {
  if (term === own.state.term && index === own.state.index) return true;
  const { clusterId, incarnation } = own.identity;
  const sameIncarnation = chosen.clusterId === clusterId && chosen.incarnation === incarnation;
  return sameIncarnation && (term < state.term || (term === state.term && index <= state.index));
}
