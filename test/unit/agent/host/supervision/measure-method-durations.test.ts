import { expect, test } from "vitest";

import { timedCalls, type TimedCall } from "#agent/host/supervision/measure-method-durations.ts";

class Counter {
  #count = 0;
  readonly step = 2;

  get count(): number {
    return this.#count;
  }

  add(): number {
    this.#count += this.step;
    return this.#count;
  }

  async later(until: Promise<void>): Promise<number> {
    await until;
    return this.add();
  }
}

test("wrapped calls keep their behaviour and are reported on completion", async () => {
  let nowMs = 1000;
  const reported: TimedCall[] = [];
  const counter = timedCalls(new Counter(), { monotonicMs: () => nowMs }, (call) => reported.push(call));
  expect([counter.add(), counter.count, counter.step]).toEqual([2, 2, 2]);
  const good = Promise.withResolvers<void>();
  const slow = counter.later(good.promise);
  nowMs += 500;
  expect(reported.map(({ call }) => call)).toEqual(["add"]);
  good.resolve();
  expect(await slow).toBe(4);
  expect(reported.at(-1)).toEqual({ call: "later", args: [good.promise], seconds: 0.5, ok: true });
  const why = new Error("why");
  await expect(counter.later(Promise.reject(why))).rejects.toBe(why);
  expect(reported.at(-1)).toMatchObject({ call: "later", ok: false });
});
