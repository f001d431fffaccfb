import { AppError } from "#shared/errors/app-error.ts";
import { errorMessage } from "#shared/lib/error-message.ts";

/** Runs a job's task, and turns a failure into the refusal "cannot `what`". */
export async function refusingOnError<T>(
  what: string,
  signal: AbortSignal,
  work: () => Promise<T>,
): Promise<T> {
  try {
    return await work();
  } catch (error) {
    signal.throwIfAborted();
    throw error instanceof AppError
      ? error
      : new AppError("change_refused", { what, reason: errorMessage(error) });
  }
}
