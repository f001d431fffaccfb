import { AttemptFailed, failureOf } from "./failure.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { BootstrapRequest } from "#shared/cluster/bootstrap/request-types.ts";
import { isTransientFailure } from "#shared/cluster/bootstrap/error-codes.ts";
import { backoffMs } from "#shared/lib/backoff.ts";

/** Delay before the first retry of a bootstrap action. Doubles each time, up to the request's `retry_time`. */
const FIRST_WAIT_MS = 1000;

/**
 * Repeats work up to `max_retries` times while it fails for a temporary reason, with exponential backoff between tries. Any other
 * failure ends it at once. Each try must have undone what it did before it rejects. Rejects with AttemptFailed, or with the signal's
 * reason.
 */
export async function withRetries<T>(
  { clock, log }: { readonly clock: Clock; readonly log: Log },
  { maxRetries, retryTimeS }: Pick<BootstrapRequest, "maxRetries" | "retryTimeS">,
  signal: AbortSignal,
  work: () => Promise<T>,
): Promise<T> {
  for (let tries = 0; ; tries += 1) {
    try {
      return await work();
    } catch (error) {
      signal.throwIfAborted();
      const failure = failureOf(error, log);
      if (!isTransientFailure(failure) || tries >= maxRetries) throw new AttemptFailed(failure);
      const { code, details } = failure;
      log.warn({ code, details, tries: tries + 1 }, "bootstrap failed; retrying");
    }
    await clock.sleep(backoffMs(tries, FIRST_WAIT_MS, retryTimeS * 1000), signal);
  }
}
