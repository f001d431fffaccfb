import { Value } from "typebox/value";

import type { Clock } from "#agent/ports/clock.ts";
import type { HostTask } from "#agent/ports/jobs.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { PeerDatabases } from "#agent/databases/ha/peer-status.ts";
import { handoverChoices } from "#shared/databases/ha/promotion-candidates.ts";
import { appliedSetMembers } from "#shared/databases/ha/replica-set-members.ts";
import { SwitchoverParams } from "#shared/databases/plans/switchover.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import type { EngineReport } from "#shared/model/engine-status.ts";
import { appliedConfiguration } from "#shared/registry/queries/database-config.ts";
import type { Primary } from "#shared/registry/records/replica-set-primary.ts";
import { waitForRegistry } from "./wait-for-registry.ts";

const SUBMIT_MS = 5000;
/** Time allowed for a replica to reach a position just sampled from the primary. */
const CATCH_UP_MS = 2000;
const SEARCH_TIMEOUT_MS = 10_000;
const POLL_INTERVAL_MS = 100;

interface Parts {
  readonly registry: Pick<Registry, "state" | "submit" | "watch">;
  readonly clock: Clock;
  /** Returns the current primary's report. */
  readonly report: () => Promise<EngineReport | null>;
  readonly neighbours: Pick<PeerDatabases, "reportOf">;
}

export function runSwitchoverTask({ params, signal }: HostTask, parts: Parts): Promise<unknown> {
  return switchOver(Value.Parse(SwitchoverParams, params), signal, parts);
}

/**
 * Switches a local primary over to an in-sync replica, and returns that replica's host once it accepts writes. Rejects
 * without changing anything if no replica is in sync.
 */
export async function switchOver(
  { replicaset, node, to }: SwitchoverParams,
  signal: AbortSignal,
  parts: Parts,
): Promise<{ readonly host: string }> {
  const { registry } = parts;
  const primary = (): Primary | undefined => registry.state.masters.get(replicaset);
  const nameOf = (uuid: string): string => registry.state.nodes.get(uuid)?.hostname ?? uuid;
  const refused = (reason: string): AppError =>
    new AppError("change_refused", { what: "switch over", reason });
  let next: string | null = null;
  // A previous run of this agent may have started the switchover already.
  if (primary()?.node === node) {
    next = await findCandidate({ replicaset, node, to }, signal, parts).catch((error: unknown) => {
      signal.throwIfAborted();
      throw refused(errorMessage(error));
    });
  }
  // On a drained host, the leader may have released the primary meanwhile.
  if (next === null || primary()?.node !== node) next = null;
  else {
    const { term = 0, version = 0 } = primary() ?? {};
    const applied = appliedConfiguration(registry.state);
    const configuredPrimary = applied?.replicaSets.find(({ uuid }) => uuid === replicaset)?.master;
    // Mark a configuration that names the old primary as handled, so that it does not cause a switch back.
    const handledVersion = configuredPrimary === node ? (applied?.version ?? version) : version;
    const { result } = await registry.submit(
      { type: "master.release", replicaset, term, next, version: handledVersion },
      { by: "agent", timeoutMs: SUBMIT_MS, signal },
    );
    if (!result.ok && primary()?.node === node) throw AppError.of(result.refusal);
    if (!result.ok) next = null;
  }
  await waitForRegistry(registry, { topics: ["masters"], signal }, () => {
    const now = primary();
    return now === undefined || (now.node !== null && now.writer?.term === now.term);
  });
  const writer = primary()?.node ?? "";
  if (writer === node || !(next === null ? to : [next]).includes(writer))
    throw refused(`${nameOf(next ?? "")} could not be promoted; the primary is on ${nameOf(writer)}`);
  return { host: nameOf(writer) };
}

/** Returns the best eligible replica among a switchover's targets. If none, rejects with the reason for each. */
async function findCandidate(
  { replicaset, node, to }: SwitchoverParams,
  signal: AbortSignal,
  { registry, clock, report, neighbours }: Parts,
): Promise<string> {
  const deadlineMs = clock.monotonicMs() + SEARCH_TIMEOUT_MS;
  for (;;) {
    const primary = { node, report: await report() };
    if (primary.report === null) throw new Error("the primary is not responding");
    const set = appliedSetMembers(registry.state, replicaset);
    const members = set.setMembers.filter((member) => to.includes(member.node));
    if (members.length === 0) throw new Error("the target is not an active replica in the applied topology");
    const untilMs = clock.monotonicMs() + CATCH_UP_MS;
    let choices: ReturnType<typeof handoverChoices>;
    do {
      const pending = members.map(async (one) => ({ ...one, report: await neighbours.reportOf(one.node) }));
      choices = handoverChoices(await Promise.all(pending), set, primary);
      const best = choices.find(({ obstacle }) => obstacle === null);
      if (best !== undefined) return best.node;
      await clock.sleep(POLL_INTERVAL_MS, signal);
    } while (clock.monotonicMs() < untilMs);
    if (clock.monotonicMs() < deadlineMs) continue;
    const reasons = choices.map(
      ({ node: uuid, obstacle }) =>
        `the replica on ${registry.state.nodes.get(uuid)?.hostname ?? uuid} ${obstacle?.reason}`,
    );
    throw new Error(reasons.join("; "));
  }
}
