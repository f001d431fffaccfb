import { setTimeout as sleep } from "node:timers/promises";

/** A step that takes longer has failed. */
export const STEP_MS_MAX = 900_000;

/** Polls until the check holds. An error counts as "not yet". */
export async function until(what: string, check: () => Promise<boolean>, intervalMs = 250): Promise<void> {
  const endMs = performance.now() + STEP_MS_MAX;
  let cause: unknown;
  while (!(await check().catch((error: unknown) => void (cause = error)))) {
    if (performance.now() > endMs) throw new Error(`timed out waiting until ${what}`, { cause });
    await sleep(intervalMs);
  }
}
