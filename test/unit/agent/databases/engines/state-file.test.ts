import { Type } from "typebox";
import { expect, test } from "vitest";

import { StateFile } from "#agent/databases/engines/state-file.ts";

// The lease watchdog's client reads the state before each request, and its requests must stay in order.
test("first reads resolve in the order of their calls, even if the disk responds in another", async () => {
  const responses: ((text: string) => void)[] = [];
  const file = new StateFile(
    "state.json",
    { schema: Type.Object({}), defaults: {} },
    { read: () => new Promise((resolve) => void responses.push(resolve)), write: async () => {} },
  );
  const order: number[] = [];
  const reads = [1, 2].map((n) => file.read().then(() => order.push(n)));
  for (const respond of responses.toReversed()) respond("{}");
  await Promise.all(reads);
  expect(order).toEqual([1, 2]);
});
