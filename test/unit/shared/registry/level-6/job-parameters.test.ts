import { expect, test } from "vitest";

import { loginKeyOf } from "#shared/registry/queries/database-login-encryption.ts";
import { encodeState } from "#shared/registry/snapshot-codec.ts";
import { raiseTo, withOlderHosts } from "#test/support/level-6-log.ts";

test("the raise masks the parameters that jobs have recorded, and has the log before it erased", () => {
  const log = withOlderHosts(1);
  log.must({ type: "login_key.use", id: "key", instead_of: null, as_of: 0 });
  const params = { instance_name: "web", osparams: { salt: "planted", port: "80" } };
  const steps = [{ do: "answer" as const, result: [["os/salt", "planted"]] }];
  log.must({
    type: "job.submit",
    by: "a",
    uid: null,
    ops: [{ name: "OP_INSTANCE_SET_PARAMS", params, steps }],
  });
  expect(encodeState(log.state).match(/planted/g)).toHaveLength(2);
  raiseTo(log, 7);
  expect(log.state.jobs.get(1)?.ops).toMatchObject([
    { params: { osparams: { salt: "********", port: "80" } }, result: [["os/salt", "********"]] },
  ]);
  expect(loginKeyOf(log.state)?.clearUntil).toBe(log.state.index);
});
