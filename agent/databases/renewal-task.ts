import type { Clock } from "#agent/ports/clock.ts";
import type { HostTask } from "#agent/ports/jobs.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { EngineReport } from "#shared/model/engines.ts";
import type { RenewParams } from "#shared/databases/orders.ts";
import type { Follower } from "./follower.ts";
import type { DatabaseMemory } from "./memory.ts";
import type { Renewal, RenewalOrder } from "./renewal.ts";

const PATIENCE_MS = 60_000;
/** Interval between checks of whether the replica has synced from its primary. */
const LOOK_EVERY_MS = 500;

interface Parts {
  readonly clock: Clock;
  readonly memory: DatabaseMemory;
  readonly follower: Pick<Follower, "applied" | "error" | "wake">;
  readonly renewal: Pick<Renewal, "order" | "isBusy" | "copies">;
  readonly report: () => Promise<EngineReport | null>;
}

/** Reinitializes a replica for a job, and resolves once it has its primary's data. */
export async function renewFor({ job, params, signal, tell }: HostTask, parts: Parts): Promise<object> {
  const { clock, memory, follower, renewal, report } = parts;
  const { keeps } = params as unknown as RenewParams;
  if (memory.known.renewedBy !== job) {
    const obstacle = await carryOut({ job, keeps, reason: "somebody has asked for it" }, signal, parts);
    if (obstacle !== null) throw new AppError("change_refused", { what: "make it anew", reason: obstacle });
  }
  const copy = keeps ? (renewal.copies.at(-1) ?? null) : null;
  if (copy !== null) tell(`The data that it had is kept in ${copy.path}.`);
  const hasData = async (): Promise<boolean> => ((await report())?.history ?? []).length > 0;
  while (follower.applied === null || !(await hasData())) await clock.sleep(LOOK_EVERY_MS, signal);
  return { copy: copy?.path ?? null };
}

/** Resolves with null on success, or with the reason why the database must keep its data. */
async function carryOut(
  wish: Omit<RenewalOrder, "answer">,
  signal: AbortSignal,
  { clock, follower, renewal }: Parts,
): Promise<string | null> {
  const answered = Promise.withResolvers<string | null>();
  const order: RenewalOrder = { ...wish, answer: answered.resolve };
  const over = new AbortController();
  const late = async (): Promise<string> => {
    do await clock.sleep(PATIENCE_MS, AbortSignal.any([signal, over.signal]));
    while (renewal.isBusy);
    return follower.error ?? "it follows no master";
  };
  renewal.order = order;
  follower.wake();
  try {
    return await Promise.race([answered.promise, late()]);
  } finally {
    over.abort();
    if (renewal.order === order) renewal.order = null;
  }
}
