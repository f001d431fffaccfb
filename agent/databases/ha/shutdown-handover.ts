import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import {
  primaryRoleOf,
  switchoverCommand,
  type Held,
} from "#shared/databases/ha/desired-replication-role.ts";
import { whyExcluded } from "#shared/databases/ha/promotion-candidates.ts";
import { appliedSetReplicas } from "#shared/databases/ha/set-replicas.ts";
import { ACTION_MS, REPORT_MS, RETRY_MS } from "#shared/databases/ha/timing.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { EngineReport } from "#shared/model/engine-status.ts";
import { awaitSuccessor } from "./peer-status.ts";

export interface HandoverDeps {
  readonly registry: Pick<Registry, "state" | "submit">;
  readonly clock: Clock;
  readonly log: Log;
  readonly self: MemberId;
  /** Returns a node's report, or null if there is no response. */
  readonly reportOf: (uuid: string) => Promise<EngineReport | null>;
  /** Whether a host is alive, and not shutting down. */
  readonly isStaying: (peer: MemberId) => boolean;
  readonly reason: string;
}

/**
 * Switches a local primary over before it stops, as for a shutdown. Resolves once the successor accepts writes, because until
 * then it may need this node's last ones, or once no replica can take over. Retries all else until `signal` aborts.
 */
export async function handOverForShutdown(
  deps: HandoverDeps,
  node: string,
  signal: AbortSignal,
): Promise<void> {
  const { registry, clock, self, isStaying } = deps;
  const first = primaryRoleOf(registry.state, node, self);
  if (first.type === "none") return;
  for (;;) {
    const role = primaryRoleOf(registry.state, node, self);
    const record = registry.state.masters.get(first.replicaset);
    if (record === undefined) return;
    const to = appliedSetReplicas(registry.state, record.replicaset)
      .replicas.filter((one) => one.peer !== null && isStaying(one.peer) && whyExcluded(one) === null)
      .map((one) => one.node);
    const hasSuccessor = record.node !== null && record.writer?.term === record.term;
    if (to.length === 0 || (role.type === "none" && hasSuccessor)) return;
    if (
      role.type === "holds" &&
      (await requestSwitchover(deps, { node, held: role, to }, signal)) === "never"
    )
      return;
    await clock.sleep(RETRY_MS, signal);
  }
}

/** Returns `never` if every replica has an obstacle that waiting does not remove. */
async function requestSwitchover(
  deps: HandoverDeps,
  { node, held, to }: { readonly node: string; readonly held: Held; readonly to: readonly string[] },
  signal: AbortSignal,
): Promise<"never" | undefined> {
  const { registry, log, reason } = deps;
  const { replicaset } = held;
  const report = await deps.reportOf(node);
  if (report === null) return undefined;
  const silent = new Set<string>();
  const reportOf = async (uuid: string): Promise<EngineReport | null> => {
    const found = await deps.reportOf(uuid);
    if (found === null) silent.add(uuid);
    return found;
  };
  const handover = { replicaset, primary: { node, report }, to, waitMs: REPORT_MS, signal };
  const choices = await awaitSuccessor({ ...deps, reportOf }, handover);
  const [best] = choices;
  if (best?.obstacle !== null) {
    if (choices.some((one) => one.obstacle?.isBehind === true || silent.has(one.node))) return undefined;
    const reasons = choices.map(({ obstacle }) => obstacle?.reason);
    log.warn({ replicaset, reasons }, "no replica can take over before the primary stops");
    return "never";
  }
  const command = switchoverCommand(held, best.node, reason);
  log.info({ replicaset, term: held.term, next: best.node, reason }, "switching over to another primary");
  // The registry shows the outcome, also of a request whose response is late.
  await registry.submit(command, { by: "agent", timeoutMs: ACTION_MS, signal }).catch(() => undefined);
  return undefined;
}
