import { describe, expect, test } from "vitest";

import { isTransientFailure, toFailure } from "#shared/cluster/bootstrap/error-codes.ts";
import { BOOTSTRAP_ERROR_CODES, type BootstrapErrorCode } from "#shared/cluster/bootstrap/state-machine.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { ErrorFacts } from "#shared/errors/kinds.ts";
import { errorExamples } from "#test/support/error-examples.ts";

type BootstrapErrorFacts = Pick<ErrorFacts, BootstrapErrorCode>;

/** Example details for each bootstrap error code, and the advice its message must contain. */
const CODES: {
  readonly [K in BootstrapErrorCode]: readonly [facts: BootstrapErrorFacts[K], advice: RegExp];
} = {
  config_error: [{ field: "cluster.name", rule: "is required" }, /^cluster\.name: is required$/],
  connect_error: [
    { tried: [{ address: "10.0.0.1", cause: "refused" }] },
    /10\.0\.0\.1: refused; cluster\.nodes must/,
  ],
  access_denied: [{}, /use those of a cluster administrator/],
  invalid_license: [{ violation: "bad_base64" }, /bad_base64; pass it unmodified/],
  repair_required: [
    { failed_nodes: [{ uid: 2, rack_id: "a" }], replace_candidate: 2 },
    /join with node\.identity\.uid 2/,
  ],
  insufficient_node_memory: [{ required_memory: 1024 }, /1024 bytes of memory.*use a larger host/],
  insufficient_node_flash: [{ required_flash: 1024 }, /1024 bytes of flash.*use a larger disk/],
  time_not_sync: [{ offset_ms: 7000, limit_ms: 5000 }, /by 7000 ms.*5000 ms.*synchronize it/],
  rack_id_required: [{ current_rack_ids: ["a", "b"] }, /set node\.identity\.rack_id .*racks: a, b\)/],
  socket_directory_mismatch: [
    { expected: "/run/a", actual: "/run/b" },
    /set api_listen to a unix socket in \/run\/a/,
  ],
  node_config_mismatch: [
    { setting: "s", expected: "1", actual: "2" },
    /s = 1.*2; use the cluster's value on this host/,
  ],
  path_error: [{ path: "/x", cause: "EROFS: read-only file system", errno: "EROFS" }, /^\/x: EROFS/],
  internal_error: [{ incident: "i-1" }, /look for incident i-1 in the agent's log/],
};

describe.each(BOOTSTRAP_ERROR_CODES)("%s", (code) => {
  test("keeps its code and details and has an actionable message", () => {
    const [facts, advice] = CODES[code];
    const failure = toFailure(new AppError(code, facts));
    expect(failure).toMatchObject({ code, details: facts });
    expect(failure.details.message).toMatch(advice);
  });
});

test("every error maps to a bootstrap error code and keeps its details", () => {
  for (const error of errorExamples()) {
    const { code, details } = toFailure(error);
    expect(BOOTSTRAP_ERROR_CODES).toContain(code);
    expect(details).toMatchObject(error.facts);
    expect(details.message).toContain(error.message);
  }
});

test("a duplicate member name becomes a config_error on node.identity.name", () => {
  const { code, details } = toFailure(new AppError("member_name_exists", { name: "host-2" }));
  const rule = "another member is already called host-2; choose a different name for this host";
  expect({ code, details }).toEqual({
    code: "config_error",
    details: { name: "host-2", field: "node.identity.name", rule, message: `node.identity.name: ${rule}` },
  });
});

test("connect_error explains an empty address list", () => {
  expect(new AppError("connect_error", { tried: [] }).message).toMatch(
    /^no address of the cluster is known; /,
  );
});

test("only connect_error is retryable", () => {
  const retryable = BOOTSTRAP_ERROR_CODES.filter((code) =>
    isTransientFailure({ code, details: { message: "" } }),
  );
  expect(retryable).toEqual(["connect_error"]);
});
