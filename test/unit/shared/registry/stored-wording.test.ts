import { expect, test } from "vitest";

import type { Refusal } from "#shared/errors/kinds.ts";
import { storedReasonOf } from "#shared/registry/reducers/group-node-instance.ts";

// A different text would change the registry hash in a mixed cluster.
test.each<[Refusal, string]>([
  [
    { kind: "bad_request", facts: { field: "disks", rule: "a diskless instance has none" } },
    "disks: a diskless instance has none",
  ],
  [{ kind: "instance_exists", facts: { instance: "a" } }, "the instance a already exists"],
  [{ kind: "limit_reached", facts: { what: "instances", limit: 9 } }, "there may be at most 9 instances"],
  [{ kind: "member_not_found", facts: { peer: "p" } }, "p is not a member"],
  [
    { kind: "no_host_fits", facts: { instance: "a", reasons: ["h is drained"] } },
    "no host can take the instance a: h is drained",
  ],
])("a group node whose instance is refused with %j stores the released wording", (refusal, text) => {
  expect(storedReasonOf(refusal)).toBe(text);
});
