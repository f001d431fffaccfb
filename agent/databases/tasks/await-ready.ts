import type { PeerDatabases } from "#agent/databases/ha/peer-status.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { HostTask } from "#agent/ports/jobs.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { ENGINE_LOGIC } from "#shared/databases/engines/engine-logic.ts";
import { hasCaughtUp, whyNotReady, type NotReady } from "#shared/databases/ha/readiness.ts";
import { LAG_MS, RETRY_MS, STABLE_MS } from "#shared/databases/ha/timing.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { EngineKind } from "#shared/model/engine-kinds.ts";
import type { EngineReport } from "#shared/model/engine-status.ts";
import { appliedSetOf } from "#shared/registry/queries/database-config.ts";
import { canRead } from "#shared/databases/data-formats.ts";
import { hostnameOfNode } from "#shared/registry/queries/databases.ts";

/** How long a replica may show no progress, as while its primary finishes a snapshot for another one. */
const STALLED_MS_MAX = 300_000;
/** By default, a Redis pings its replicas every 10 s. */
const FIRST_PING_MS_MAX = 15_000;

/** An obstacle, which may have a shorter limit. */
type Obstacle = NotReady & { readonly limitMs?: number };

/** The job's lock would keep an operator from forcing a promotion. */
const NO_PRIMARY: Obstacle = {
  reason: "has no primary that accepts writes",
  state: "unreachable",
  limitMs: STABLE_MS,
};
const SYNC_RESTARTS_MAX = 2;
const SYNC_LOOP: Obstacle = {
  reason: "keeps restarting its sync; `muster databases show` says why",
  state: "stopped",
  limitMs: 0,
};
const QUORUM_RISING: Obstacle = {
  reason: "does not count toward the write quorum yet",
  state: "unreachable",
};
const TOO_OLD: Obstacle = { reason: "cannot sync", state: "stopped", limitMs: LAG_MS };

export interface ReadinessParts {
  readonly registry: Pick<Registry, "state">;
  readonly clock: Pick<Clock, "sleep" | "monotonicMs">;
  readonly kind: EngineKind;
  readonly neighbours: Pick<PeerDatabases, "reportOf" | "statusOf">;
}

type Task = Pick<HostTask, "signal" | "appendLog">;

/** Resolves once a replica is ready. Rejects with `change_refused` if it makes no progress. */
export async function requireReady(node: string, task: Task, parts: ReadinessParts): Promise<null> {
  const reason = await awaitReady(node, task, parts);
  if (reason !== null) throw new AppError("change_refused", { what: "finish the change", reason });
  await awaitExactPosition(node, task, parts);
  return null;
}

/**
 * A Redis counts no offset while it has no replicas, so its first ones have no position until its next write or ping.
 * Until then, they cannot prove to a `safe` election that they have every write.
 */
async function awaitExactPosition(node: string, { signal }: Task, parts: ReadinessParts): Promise<void> {
  const { registry, clock, kind, neighbours } = parts;
  const set = appliedSetOf(registry.state, node);
  if (set?.promise !== "safe" || set.nodes.length < 2) return;
  for (const untilMs = clock.monotonicMs() + FIRST_PING_MS_MAX; clock.monotonicMs() < untilMs;) {
    const report = await neighbours.reportOf(node);
    if (report === null || ENGINE_LOGIC[kind].isPositionExact(report)) return;
    await clock.sleep(RETRY_MS, signal);
  }
}

/**
 * Waits for the other replicas of a node's set, except those whose hosts do not respond. Returns what is wrong with each
 * one that is not ready.
 */
export async function awaitOthers(
  node: string,
  task: Task,
  parts: ReadinessParts,
  stalledMsMax = STALLED_MS_MAX,
): Promise<readonly string[]> {
  const { nodes = [] } = appliedSetOf(parts.registry.state, node) ?? {};
  const waits = nodes
    .filter(({ uuid, off }) => uuid !== node && !off)
    .map(async ({ uuid }) =>
      awaitReady(uuid, task, parts, (await parts.neighbours.statusOf(uuid)) === null ? 0 : stalledMsMax),
    );
  return (await Promise.all(waits)).filter((reason) => reason !== null);
}

/** Waits for as long as a replica makes progress. Returns null if it is ready, or else what is wrong. */
async function awaitReady(
  node: string,
  { signal, appendLog }: Task,
  parts: ReadinessParts,
  stalledMsMax = STALLED_MS_MAX,
): Promise<string | null> {
  const { registry, clock, neighbours } = parts;
  const replica = `replica on ${hostnameOfNode(registry.state, node)}`;
  const startedMs = clock.monotonicMs();
  const logged = new Set<string>();
  const check = readinessCheck(node, parts);
  const record = () => registry.state.masters.get(appliedSetOf(registry.state, node)?.uuid ?? "");
  for (let progressMs = startedMs; ; await clock.sleep(RETRY_MS, signal)) {
    const obstacle = (await check()) ?? (record()?.formerQuorum === undefined ? null : QUORUM_RISING);
    if (obstacle === null) return null;
    const { reason, state, limitMs = Infinity } = obstacle;
    const nowMs = clock.monotonicMs();
    if (state === "syncing" || state === "lagging") progressMs = nowMs;
    else if (nowMs - progressMs >= Math.min(stalledMsMax, limitMs)) {
      const error = (await neighbours.statusOf(node))?.error;
      return `the ${replica} ${reason}${error ? `: ${error}` : ""}`;
    }
    if (nowMs - startedMs < LAG_MS || logged.has(reason)) continue;
    logged.add(reason);
    appendLog(`The ${replica} ${reason}.`);
  }
}

/** Returns a function that checks a node once. The registry must agree, because the proxies go by it. */
export function readinessCheck(
  node: string,
  { registry, kind, neighbours }: ReadinessParts,
): () => Promise<Obstacle | null> {
  let earlier: EngineReport | null = null;
  return async () => {
    const set = appliedSetOf(registry.state, node);
    const { node: writer = null, readiness } = registry.state.masters.get(set?.uuid ?? "") ?? {};
    const primary = writer === null ? null : await neighbours.reportOf(writer);
    const report = writer === node ? primary : await neighbours.reportOf(node);
    const target = earlier ?? primary;
    const isCaughtUp =
      readiness?.ready.includes(node) ?? (target === null || hasCaughtUp(kind, report, target));
    const obstacle = whyNotReady(report, isCaughtUp);
    earlier = primary;
    if (obstacle !== null && (report?.syncRestarts ?? 0) > SYNC_RESTARTS_MAX) return SYNC_LOOP;
    if (obstacle?.state === "syncing" || report === null || set?.source !== undefined) return obstacle;
    // A node that is disabled or in no replica set only has to load its data.
    if (set === undefined) return null;
    if (primary?.takesWrites !== true) return NO_PRIMARY;
    if (writer === node) return null;
    return obstacle?.state === "stopped" && !canRead(kind, report, primary) ? TOO_OLD : obstacle;
  };
}
