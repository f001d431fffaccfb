import { Value } from "typebox/value";

import type { Clock } from "#agent/ports/clock.ts";
import type { HostTask } from "#agent/ports/jobs.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { awaitSuccessor, type PeerDatabases } from "#agent/databases/ha/peer-status.ts";
import { primaryRoleOf, switchoverCommand } from "#shared/databases/ha/desired-replication-role.ts";
import { ACTION_MS, PROMOTION_MS, REPORT_MS, RETRY_MS } from "#shared/databases/ha/timing.ts";
import { SwitchoverParams } from "#shared/databases/plans/switchover.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import type { EngineReport } from "#shared/model/engine-status.ts";
import type { Primary } from "#shared/registry/records/replica-set-primary.ts";
import { waitForRegistry } from "./wait-for-registry.ts";
import { nodeLocationsOf } from "#shared/databases/ha/set-replicas.ts";
import { hostnameOfNode } from "#shared/registry/queries/databases.ts";

interface Parts {
  readonly registry: Pick<Registry, "state" | "submit" | "watch">;
  readonly clock: Clock;
  /** Returns the current primary's report. */
  readonly report: () => Promise<EngineReport | null>;
  readonly prepareSwitchover?: () => Promise<void>;
  readonly neighbours: Pick<PeerDatabases, "reportOf">;
  /** Returns the engine version that a restart would run, or null if unknown. */
  readonly installed: () => Promise<string | null>;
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
  const nameOf = (uuid: string): string => hostnameOfNode(registry.state, uuid);
  const refused = (reason: string): AppError =>
    new AppError("change_refused", { what: "switch over", reason });
  let next: string | null = null;
  // A previous run of this agent may have started the switchover already.
  if (primary()?.node === node) {
    await parts.prepareSwitchover?.();
    next = await findCandidate({ replicaset, node, to }, signal, parts).catch((error: unknown) => {
      signal.throwIfAborted();
      throw refused(errorMessage(error));
    });
  }
  // On a drained host, the leader may have released the primary meanwhile.
  const role = primaryRoleOf(registry.state, node, primary()?.host ?? "");
  if (next === null || role.type !== "holds") next = null;
  else {
    const command = switchoverCommand(role, next, "a job requested a switchover");
    const { result } = await registry.submit(command, { by: "agent", timeoutMs: ACTION_MS, signal });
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

/** Returns the local database's report, or null if it stays unresponsive. A busy host can miss a few reports. */
export async function awaitReport(
  { clock, report }: Pick<Parts, "clock" | "report">,
  signal: AbortSignal,
): Promise<EngineReport | null> {
  const deadlineMs = clock.monotonicMs() + PROMOTION_MS;
  for (;;) {
    const own = await report();
    if (own !== null || clock.monotonicMs() >= deadlineMs) return own;
    await clock.sleep(RETRY_MS, signal);
  }
}

/** Returns the best eligible replica among a switchover's targets. If none, rejects with the reason for each. */
async function findCandidate(
  { replicaset, node, to }: SwitchoverParams,
  signal: AbortSignal,
  parts: Parts,
): Promise<string> {
  const { registry, clock, neighbours, installed } = parts;
  const deadlineMs = clock.monotonicMs() + PROMOTION_MS;
  // A host that is out of service may be about to get a newer engine.
  const version = nodeLocationsOf(registry.state).get(node)?.inService === true ? await installed() : null;
  for (;;) {
    const own = await awaitReport(parts, signal);
    if (own === null) throw new Error("the primary is not responding");
    const returnsAs = version === null ? undefined : version === own.version ? own : { version };
    const choices = await awaitSuccessor(
      { registry, clock, reportOf: (uuid) => neighbours.reportOf(uuid) },
      { replicaset, primary: { node, report: own }, to, returnsAs, waitMs: REPORT_MS, signal },
    );
    const [best] = choices;
    if (best === undefined) throw new Error("the target is not an active replica in the applied topology");
    if (best.obstacle === null) return best.node;
    await clock.sleep(RETRY_MS, signal);
    if (clock.monotonicMs() < deadlineMs) continue;
    const reasons = choices.map(
      ({ node: uuid, obstacle }) =>
        `the replica on ${hostnameOfNode(registry.state, uuid)} ${obstacle?.reason}`,
    );
    throw new Error(reasons.join("; "));
  }
}
