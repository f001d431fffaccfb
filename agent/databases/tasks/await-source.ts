import { Value } from "typebox/value";

import { probeSource } from "#agent/databases/engines/redis/source-probe.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { HostTask } from "#agent/ports/jobs.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { Source } from "#shared/databases/desired-state.ts";
import { assignmentOf } from "#shared/databases/ha/desired-replication-role.ts";
import { SourceTaskParams } from "#shared/databases/plans/follow-source.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { ENGINE_LEASE_MS } from "#shared/lib/limits.ts";
import { isStreaming, type EngineReport } from "#shared/model/engine-status.ts";
import { isAtOrAfter, PING_BYTES, splitPosition } from "#shared/model/replication-positions.ts";
import type { DecryptLogins } from "#shared/registry/queries/database-login-encryption.ts";

const POLL_MS = 200;
/** How long a replica may be disconnected from the source in all. Transferring and loading data do not count. */
const DISCONNECTED_MS_MAX = 60_000;
/** A source must get no writes for this long before a cut-over. */
const QUIET_MS = 1000;

interface Parts {
  readonly registry: Pick<Registry, "state" | "readBarrier">;
  readonly clock: Pick<Clock, "sleep">;
  readonly openLogins: DecryptLogins;
  readonly report: () => Promise<EngineReport | null>;
}

/** Waits until a replica has the data of the external Redis that it follows. See `SourceTaskParams`. */
export async function awaitSource({ params, signal }: HostTask, parts: Parts): Promise<null> {
  const { registry, clock, openLogins, report } = parts;
  const { node, until } = Value.Parse(SourceTaskParams, params);
  await registry.readBarrier({ timeoutMs: ENGINE_LEASE_MS, signal });
  const source = assignmentOf(registry.state, node, openLogins)?.desiredState(node)?.replicaSet?.source;
  if (source === undefined) return null;
  const refused = (reason: string): AppError =>
    until === "final"
      ? new AppError("change_refused", {
          what: "cut over",
          reason: `${reason}; --force cuts over regardless`,
        })
      : new AppError("change_refused", { what: `follow ${source.address}`, reason });
  const host = registry.state.nodes.get(node)?.hostname ?? node;
  const target = await positionOf(source, until === "final", clock, signal).catch((error: unknown) => {
    signal.throwIfAborted();
    throw refused(`${errorMessage(error)} (seen from ${host})`);
  });
  for (let disconnectedMs = 0; disconnectedMs < DISCONNECTED_MS_MAX; await clock.sleep(POLL_MS, signal)) {
    const now = await report();
    const link = now?.replication.find(({ address }) => address === source.address);
    if (now === null) continue;
    if (isStreaming(link) && (until === "synced" || isAtOrAfter(now.position, target))) return null;
    if (link?.error !== null) disconnectedMs += POLL_MS;
  }
  throw refused(`the replica on ${host} cannot sync; see the logs of both Redis servers`);
}

async function positionOf(
  source: Source,
  mustBeQuiet: boolean,
  clock: Parts["clock"],
  signal: AbortSignal,
): Promise<string> {
  const { position: before } = await probeSource(source);
  if (!mustBeQuiet) return before;
  await clock.sleep(QUIET_MS, signal);
  const { position } = await probeSource(source);
  if (Math.abs(splitPosition(position).offset - splitPosition(before).offset) > PING_BYTES)
    throw new Error(`${source.address} still gets writes, or keys expire there; stop its applications first`);
  return position;
}
