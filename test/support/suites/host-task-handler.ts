import { expect, test, vi } from "vitest";

import type { TaskHandler } from "#agent/ports/jobs.ts";
import { JOB_RESPONSE_CHARS_MAX } from "#shared/registry/limits.ts";

/** A component that runs job tasks on a host, with sample task parameters. */
export interface WorkHarness {
  /** Creates the component again on the same host, as after an agent restart. */
  readonly start: () => TaskHandler;
  /** Parameters of a task that finishes immediately. */
  readonly quick: Readonly<Record<string, unknown>>;
  /** Parameters of a task that runs for a long time unless aborted. */
  readonly long: Readonly<Record<string, unknown>>;
  /** Returns the side effects of all tasks so far. */
  readonly effects: () => unknown;
}

/** Contract tests for implementations of `TaskHandler`. */
export function hostWorkSuite(build: () => WorkHarness): void {
  const context = (signal = new AbortController().signal) => ({
    job: 1,
    signal,
    appendLog: vi.fn<() => void>(),
  });

  test("returns a small, JSON-serializable result", async () => {
    const { start, quick } = build();
    const result = await start().execute({ ...context(), params: quick });
    const text = JSON.stringify(result ?? null);
    expect(JSON.parse(text)).toEqual(result ?? null);
    expect(text.length).toBeLessThan(JOB_RESPONSE_CHARS_MAX);
  });

  test("repeating a task is idempotent, even after a restart", async () => {
    const { start, quick, effects } = build();
    const first = await start().execute({ ...context(), params: quick });
    const after = effects();
    const again = start();
    expect(await again.execute({ ...context(), params: quick })).toEqual(first);
    expect(await again.execute({ ...context(), params: quick })).toEqual(first);
    expect(effects()).toEqual(after);
  });

  test("rejects a task that is aborted before or while it runs", async () => {
    const { start, long } = build();
    const work = start();
    const stop = new AbortController();
    const task = work.execute({ ...context(stop.signal), params: long });
    stop.abort();
    await expect(task).rejects.toThrow();
    const other = new AbortController();
    other.abort();
    await expect(work.execute({ ...context(other.signal), params: long })).rejects.toThrow();
  });
}
