import { Value } from "typebox/value";

import type { Clock } from "#agent/ports/clock.ts";
import type { HostTask } from "#agent/ports/jobs.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { Neighbours } from "./neighbours.ts";
import { handoverChoices } from "#shared/databases/candidates.ts";
import { appliedSeats } from "#shared/databases/seats.ts";
import { HandOver } from "#shared/databases/switching.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { EngineReport } from "#shared/model/engines.ts";
import { appliedConfiguration } from "#shared/registry/queries/configuration.ts";
import type { Master } from "#shared/registry/records/master.ts";
import { untilSo } from "./until-so.ts";

const SUBMIT_MS = 5000;
/** Time allowed for a replica to reach a position just sampled from the primary. */
const CATCH_UP_MS = 2000;
/** Total time to search for an in-sync replica. */
const LOOK_MS = 10_000;
const LOOK_EVERY_MS = 100;

interface Parts {
  readonly registry: Pick<Registry, "state" | "submit" | "watch">;
  readonly clock: Clock;
  /** Returns the current primary's report. */
  readonly report: () => Promise<EngineReport | null>;
  readonly neighbours: Pick<Neighbours, "reportOf">;
}

export function handOverFor({ params, signal }: HostTask, parts: Parts): Promise<unknown> {
  return handOver(Value.Parse(HandOver, params), signal, parts);
}

/**
 * Switches a local primary over to an in-sync replica, and returns that replica's host once it accepts writes. Rejects
 * without changing anything if no replica is in sync.
 */
export async function handOver(
  { replicaset, node, to }: HandOver,
  signal: AbortSignal,
  parts: Parts,
): Promise<{ readonly host: string }> {
  const { registry } = parts;
  const master = (): Master | undefined => registry.state.masters.get(replicaset);
  const nameOf = (uuid: string): string => registry.state.nodes.get(uuid)?.hostname ?? uuid;
  const refused = (reason: string): AppError =>
    new AppError("change_refused", { what: "hand the writes on", reason });
  let next: string | null = null;
  // A previous run of this agent may have started the switchover already.
  if (master()?.node === node) {
    next = await readyOne({ replicaset, node, to }, signal, parts).catch((error: unknown) => {
      signal.throwIfAborted();
      throw refused(error instanceof Error ? error.message : String(error));
    });
  }
  // On a drained host, the leader may have released the primary meanwhile.
  if (next === null || master()?.node !== node) next = null;
  else {
    const { term = 0, version = 0 } = master() ?? {};
    const applied = appliedConfiguration(registry.state);
    const wish = applied?.replicaSets.find(({ uuid }) => uuid === replicaset)?.master;
    // Mark a configuration that names the old primary as handled, so that it does not cause a switch back.
    const followed = wish === node ? (applied?.version ?? version) : version;
    const { result } = await registry.submit(
      { type: "master.release", replicaset, term, next, version: followed },
      { by: "agent", timeoutMs: SUBMIT_MS, signal },
    );
    if (!result.ok && master()?.node === node) throw AppError.of(result.refusal);
    if (!result.ok) next = null;
  }
  await untilSo(registry, { topics: ["masters"], signal }, () => {
    const now = master();
    return now === undefined || (now.node !== null && now.writer?.term === now.term);
  });
  const writer = master()?.node ?? "";
  if (writer === node || !(next === null ? to : [next]).includes(writer))
    throw refused(`${nameOf(next ?? "")} could not take them after all; ${nameOf(writer)} does`);
  return { host: nameOf(writer) };
}

/** Returns the best eligible replica in `to`. If there is none, rejects with the reason for each. */
async function readyOne(
  { replicaset, node, to }: HandOver,
  signal: AbortSignal,
  { registry, clock, report, neighbours }: Parts,
): Promise<string> {
  const endsMs = clock.monotonicMs() + LOOK_MS;
  for (;;) {
    const primary = { node, report: await report() };
    if (primary.report === null) throw new Error("the one that takes them does not answer");
    const set = appliedSeats(registry.state, replicaset);
    const seats = set.seats.filter((seat) => to.includes(seat.node));
    if (seats.length === 0) throw new Error("no such copy replicates in the applied configuration");
    const untilMs = clock.monotonicMs() + CATCH_UP_MS;
    let choices: ReturnType<typeof handoverChoices>;
    do {
      const asked = seats.map(async (seat) => ({ ...seat, report: await neighbours.reportOf(seat.node) }));
      choices = handoverChoices(await Promise.all(asked), set, primary);
      const best = choices.find(({ obstacle }) => obstacle === null);
      if (best !== undefined) return best.node;
      await clock.sleep(LOOK_EVERY_MS, signal);
    } while (clock.monotonicMs() < untilMs);
    if (clock.monotonicMs() < endsMs) continue;
    const reasons = choices.map(
      ({ node: uuid, obstacle }) =>
        `the copy on ${registry.state.nodes.get(uuid)?.hostname ?? uuid} ${obstacle?.reason}`,
    );
    throw new Error(reasons.join("; "));
  }
}
