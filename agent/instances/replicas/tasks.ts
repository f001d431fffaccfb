import type { InstanceKeeper } from "#agent/instances/keeper.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { HostTask } from "#agent/ports/jobs.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { AppError } from "#shared/errors/app-error.ts";

// Host tasks that jobs run for an instance's disk replica.

const ANSWER_MS_MAX = 5000;
/** Interval between progress lines in the job log. */
const TELL_EVERY_MS = 10_000;

interface Deps {
  readonly registry: Pick<Registry, "state" | "submit">;
  readonly clock: Clock;
}

export async function untilCaughtUp(
  { clock }: Deps,
  keeper: Pick<InstanceKeeper, "primary" | "report">,
  { signal, tell }: HostTask,
): Promise<null> {
  let toldMs = clock.monotonicMs();
  const watch = (done: number): void => {
    if (clock.monotonicMs() - toldMs < TELL_EVERY_MS) return;
    if (keeper.report?.state === "failed") throw new Error(keeper.report.why);
    toldMs = clock.monotonicMs();
    tell(`its replica: ${Math.floor(done * 100)} % compared`);
  };
  await keeper.primary.untilCaughtUp(signal, watch).catch((error: unknown) => {
    signal.throwIfAborted();
    throw new AppError("change_refused", { what: "have a replica", reason: (error as Error).message });
  });
  return null;
}

/** Keeps an instance stopped while its disks are replaced, and has its disk replica recreated. */
export async function holdToReplace(
  { registry }: Deps,
  keeper: Pick<InstanceKeeper, "hold">,
  { uuid, signal }: { readonly uuid: string; readonly signal: AbortSignal },
): Promise<Disposable> {
  using stack = new DisposableStack();
  stack.use(await keeper.hold(signal));
  const to = registry.state.instances.get(uuid)?.replica?.host;
  if (to !== undefined) {
    const command = { type: "instance.mirror", uuid, to } as const;
    const { result } = await registry.submit(command, { by: "agent", timeoutMs: ANSWER_MS_MAX });
    if (!result.ok) throw AppError.of(result.refusal);
  }
  return stack.move();
}
