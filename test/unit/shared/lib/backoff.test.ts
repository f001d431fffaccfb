import { expect, test } from "vitest";

import { backoffMs } from "#shared/lib/backoff.ts";

test("the delay doubles up to the limit, and stays there when the power overflows", () => {
  expect([0, 1, 2, 3, 5000].map((retry) => backoffMs(retry, 100, 500))).toEqual([100, 200, 400, 500, 500]);
});
