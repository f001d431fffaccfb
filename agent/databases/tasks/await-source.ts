import { Value } from "typebox/value";

import { importDriverOf } from "#agent/databases/engines/supported-engines.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { HostTask } from "#agent/ports/jobs.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { DesiredEngineState, Source } from "#shared/databases/desired-state.ts";
import { assignmentOf } from "#shared/databases/ha/desired-replication-role.ts";
import { SourceTaskParams } from "#shared/databases/plans/follow-source.ts";
import { whyNotFollowable, whyTooFewDatabases } from "#shared/databases/source/source-facts.ts";
import { sourceSettingNotes } from "#shared/databases/source/source-settings.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { ENGINE_LEASE_MS } from "#shared/lib/limits.ts";
import { isStreaming, type EngineReport, type Position } from "#shared/model/engine-status.ts";
import { isAtOrAfter, splitPosition } from "#shared/model/replication-positions.ts";
import { appliedSetOf } from "#shared/registry/queries/database-config.ts";
import type { DecryptLogins } from "#shared/registry/queries/database-login-encryption.ts";
import type { EngineKind } from "#shared/model/engine-kinds.ts";
import { hostnameOfNode } from "#shared/registry/queries/databases.ts";

const POLL_MS = 200;
/** How long a replica may be kept from syncing in all. Awaiting, transferring and loading a snapshot do not count. */
const BLOCKED_MS_MAX = { synced: 60_000, final: 8000 };

interface Parts {
  readonly uuid: string;
  readonly kind: EngineKind;
  readonly registry: Pick<Registry, "state" | "readBarrier">;
  readonly clock: Pick<Clock, "sleep">;
  readonly openLogins: DecryptLogins;
  readonly report: () => Promise<EngineReport | null>;
}

type Following = DesiredEngineState & { readonly source: Source };

/** Waits until a replica has the data of the external Redis that it follows. See `SourceTaskParams`. */
export async function awaitSource({ params, signal, appendLog }: HostTask, parts: Parts): Promise<null> {
  const { registry } = parts;
  const { node, until } = Value.Parse(SourceTaskParams, params);
  await registry.readBarrier({ timeoutMs: ENGINE_LEASE_MS, signal });
  const following = followingOf(parts);
  if (following === null) return null;
  const { source, cfg, user, logins = [] } = following;
  const { name = "NAME", nodes = [] } = appliedSetOf(registry.state, node) ?? {};
  try {
    // This also fails early if the host cannot reach the source.
    const settings = await importDriverOf(parts.kind).readSourceSettings(source);
    await catchUp(following, until, parts, signal);
    const database = { name, cfg, logins: [user, ...logins].flatMap((login) => login?.name ?? []) };
    if (nodes[0]?.uuid === node) for (const line of sourceSettingNotes(settings, database)) appendLog(line);
    return null;
  } catch (error) {
    signal.throwIfAborted();
    const reason = `${errorMessage(error)} (seen from ${hostnameOfNode(registry.state, node)})`;
    throw new AppError(
      "change_refused",
      until === "final"
        ? {
            what: `cut over from ${source.address}`,
            reason: `${reason}; --force cuts over regardless`,
          }
        : { what: `follow ${source.address}`, reason },
    );
  }
}

/** Rejects with `change_refused` if a replica follows a source that could not replace its data. */
export async function requireSourceForResync(parts: Parts): Promise<void> {
  const following = followingOf(parts);
  if (following === null) return;
  const { source, cfg } = following;
  const release = (await parts.report()) ?? { version: "" };
  const { probeSource } = importDriverOf(parts.kind);
  const reason = await probeSource(source).then(
    (facts) =>
      whyNotFollowable(facts, { name: "this replica", release, cfg }) ??
      (facts.databases === 0 ? "it is empty" : null),
    errorMessage,
  );
  if (reason !== null)
    throw new AppError("change_refused", { what: `resync from ${source.address}`, reason });
}

function followingOf({ uuid, registry: { state }, openLogins }: Parts): Following | null {
  if (appliedSetOf(state, uuid)?.source === undefined) return null;
  const desired = assignmentOf(state, uuid, openLogins)?.desiredState(uuid);
  return desired?.replicaSet?.source === undefined ? null : { ...desired, source: desired.replicaSet.source };
}

/** The target is taken once the link is up, because a source drops a replica whose sync has overrun its buffer. */
async function catchUp(
  { source, cfg }: Following,
  until: SourceTaskParams["until"],
  { kind, clock, report }: Parts,
  signal: AbortSignal,
): Promise<void> {
  const { probeSource, probeQuietSource } = importDriverOf(kind);
  const findTarget = async (): Promise<Position | null> => {
    if (until === "synced")
      return probeSource(source).then(
        ({ position }) => position,
        () => null,
      );
    const facts = await probeQuietSource(source, clock, signal);
    const reason = whyTooFewDatabases(facts, cfg);
    if (reason !== null) throw new Error(reason);
    return facts.position;
  };
  let target: Position | null = null;
  for (let blockedMs = 0; ; await clock.sleep(POLL_MS, signal)) {
    const now = await report();
    if (now === null) continue;
    const link = now.replication.find(({ address }) => address === source.address);
    if (isStreaming(link)) {
      target ??= await findTarget();
      if (target !== null && isAtOrAfter(now.position, target)) return;
      if (target !== null && splitPosition(target).history === splitPosition(now.position).history) continue;
    }
    target = null;
    const isSyncing = link !== undefined && !isStreaming(link) && now.sourceObstacle === undefined;
    if (!isSyncing && (blockedMs += POLL_MS) >= BLOCKED_MS_MAX[until])
      throw new Error(now.sourceObstacle ?? "the replica cannot sync; see the logs of both Redis servers");
  }
}
