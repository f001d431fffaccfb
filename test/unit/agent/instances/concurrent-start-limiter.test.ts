import { setImmediate } from "node:timers/promises";

import { expect, test } from "vitest";

import { StartSlots } from "#agent/instances/concurrent-start-limiter.ts";

test("the ninth start waits for a free slot, and can be canceled meanwhile", async () => {
  const slots = new StartSlots();
  const take = () => slots.acquire(new AbortController().signal);
  using held = new DisposableStack();
  for (let n = 0; n < 8; n += 1) held.use(await take());
  const stop = new AbortController();
  const [canceled, next] = [slots.acquire(stop.signal), take()];
  expect(await Promise.race([canceled, next, setImmediate("waiting")])).toBe("waiting");
  stop.abort(new Error("stopped"));
  await expect(canceled).rejects.toThrow("stopped");
  held.dispose();
  (await next)[Symbol.dispose]();
});
