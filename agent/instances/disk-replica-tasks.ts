import type { InstanceReconciler } from "./instance-reconciler.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { HostTask } from "#agent/ports/jobs.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { submitOrThrow } from "#agent/lib/submit-or-throw.ts";

// Host tasks that jobs run for an instance's disk replica.

const QUORUM_TIMEOUT_MS = 5000;
const PROGRESS_INTERVAL_MS = 10_000;

interface Deps {
  readonly registry: Pick<Registry, "state" | "submit">;
  readonly clock: Clock;
}

export async function untilCaughtUp(
  { clock }: Deps,
  reconciler: Pick<InstanceReconciler, "primary" | "report">,
  { signal, appendLog }: HostTask,
): Promise<null> {
  let reportedMs = clock.monotonicMs();
  const onProgress = (done: number): void => {
    if (clock.monotonicMs() - reportedMs < PROGRESS_INTERVAL_MS) return;
    if (reconciler.report?.state === "failed") throw new Error(reconciler.report.why);
    reportedMs = clock.monotonicMs();
    appendLog(`resyncing the disk replica: ${Math.floor(done * 100)} % compared`);
  };
  await reconciler.primary.untilCaughtUp(signal, onProgress).catch((error: unknown) => {
    signal.throwIfAborted();
    throw new AppError("change_refused", { what: "resync the disk replica", reason: errorMessage(error) });
  });
  return null;
}

/** Keeps an instance stopped while its disks are replaced, and has its disk replica recreated. */
export async function holdToReplace(
  { registry }: Deps,
  reconciler: Pick<InstanceReconciler, "hold">,
  { uuid, signal }: { readonly uuid: string; readonly signal: AbortSignal },
): Promise<Disposable> {
  using stack = new DisposableStack();
  stack.use(await reconciler.hold(signal));
  const to = registry.state.instances.get(uuid)?.replica?.host;
  if (to !== undefined) {
    const command = { type: "instance.mirror", uuid, to } as const;
    await submitOrThrow(registry, command, { timeoutMs: QUORUM_TIMEOUT_MS });
  }
  return stack.move();
}
