import { expect, test } from "vitest";

import { peerUnreachableError } from "#agent/cluster/mesh/dial-errors.ts";

const refused = Object.assign(new Error("connect ECONNREFUSED"), { code: "ECONNREFUSED" });
const other = new Error("Payload identity key A does not match expected remote identity key B");
const late = Object.assign(new Error("late"), { name: "TimeoutError" });

test.each<[string, unknown, string]>([
  ["connection refused", refused, "B cannot be reached: the connection was refused"],
  ["another peer's key", other, "B cannot be reached: a different agent is listening at that address"],
  ["timeout", late, "B cannot be reached: the connection timed out"],
  [
    "several errors, one a wrong key",
    new AggregateError([refused, other]),
    "B cannot be reached: a different agent is listening at that address",
  ],
  [
    "several errors, one recognized",
    new AggregateError([new Error("?"), refused]),
    "B cannot be reached: the connection was refused",
  ],
  ["an unknown error", new Error("out of order"), "B cannot be reached"],
  ["a non-Error value", "?", "B cannot be reached"],
])("%s", (_what, error, message) => {
  expect(peerUnreachableError("B", error)).toMatchObject({
    kind: "peer_unreachable",
    facts: { peer: "B" },
    message,
  });
});
