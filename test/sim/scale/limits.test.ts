import { expect, test } from "vitest";

import { IS_EXTENDED } from "#test/support/extended.ts";
import { DOCUMENTED_LIMITS } from "#test/support/manual/documented-limits.ts";
import { AGENT_LIMITS } from "./agent-limits.ts";
import type { LimitCase } from "./limit-case.ts";
import { RECORD_LIMITS } from "./record-limits.ts";
import { SCRIPTED_GROUP_LIMIT, WORKLOAD_LIMITS } from "./workload-limits.ts";

// Takes each limit of the manual to its value and one past it, works at the limit, and frees it again.

type Name = (typeof DOCUMENTED_LIMITS)[number][0];

const CASES: Readonly<Record<Name, LimitCase>> = { ...RECORD_LIMITS, ...WORKLOAD_LIMITS, ...AGENT_LIMITS };
/** These take from seconds to minutes each, or up to 17,000 file descriptors. */
const EXTENDED_ONLY: readonly string[] = [
  "Instances",
  "Scaling groups",
  "Addresses",
  "Instances per scaling group",
  "Service groups",
  "Zones",
  "Registered database nodes",
  "Connections per API listen address",
  "Blocking reads per agent",
  "Registry size",
] satisfies Name[];

const ROWS = DOCUMENTED_LIMITS.flatMap(([name, max]) => [
  { name, max, open: CASES[name] },
  ...(name === "Instances per scaling group"
    ? [{ name: `${name} of the Senlin API`, max, open: SCRIPTED_GROUP_LIMIT }]
    : []),
]).filter(({ name }) => IS_EXTENDED || !EXTENDED_ONLY.includes(name));

test.each(ROWS)("$name: $max", { timeout: 1_800_000 }, async ({ max, open }) => {
  await using stack = new AsyncDisposableStack();
  const { growTo, count, refusal, use, clear, floor = 0 } = await open(stack);
  await growTo(max);
  expect(await count()).toBe(max);

  await expect((async () => growTo(max + 1))()).rejects.toThrow(refusal ?? String(max));
  await use?.();
  expect(await count()).toBe(max);

  await clear();
  await expect.poll(count).toBe(floor);
  await growTo(floor + 1);
  expect(await count()).toBe(floor + 1);
});
