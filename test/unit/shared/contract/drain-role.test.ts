import { expect, test } from "vitest";

import { markDrained } from "#shared/contract/drain-role.ts";

/** Drains a host that wins an election just before each of the first `elections` role changes. */
async function drain({ leads = false, elections = 0, refusal = "" }): Promise<string[]> {
  const steps: string[] = [];
  await markDrained({
    isLeader: async () => leads,
    transferLeadership: async () => {
      leads = false;
      steps.push("transfer");
    },
    setDrainedRole: async () => {
      leads ||= (elections -= 1) >= 0;
      if (leads || refusal !== "") throw new Error(refusal || "is the leader");
      steps.push("drained");
    },
  }).catch((error: Error) => steps.push(error.message));
  return steps;
}

test.each([
  [{}, ["drained"]],
  [{ leads: true }, ["transfer", "drained"]],
  [{ elections: 1 }, ["transfer", "drained"]],
  [{ elections: Infinity }, ["transfer", "transfer", "is the leader"]],
  [{ refusal: "too few candidates" }, ["too few candidates"]],
])("draining a host with %o takes the steps %j", async (host, steps) => {
  expect(await drain(host)).toEqual(steps);
});
