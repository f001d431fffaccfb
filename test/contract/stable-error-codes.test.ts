import { expect, test } from "vitest";

import { toOrchestratorError } from "#agent/api/dialects/tarantool-orchestrator/errors.ts";
import { toRedisError } from "#agent/api/dialects/redis-enterprise/errors.ts";
import { toNativeError } from "#agent/api/native/errors.ts";
import { toFailure } from "#shared/cluster/bootstrap/error-codes.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { ErrorKind } from "#shared/errors/kinds.ts";
import { STABLE_ERROR_CODES } from "#test/contract/stable-error-codes.ts";
import { ERROR_EXAMPLES } from "#test/support/error-examples.ts";

const KINDS = Object.keys(STABLE_ERROR_CODES) as (keyof typeof STABLE_ERROR_CODES)[];

/** Returns an error's statuses and codes in each API, as a row of `STABLE_ERROR_CODES`. */
function codesOf(kind: ErrorKind): unknown[] {
  const error = new AppError(kind, ERROR_EXAMPLES[kind]);
  const native = toNativeError(error);
  expect(native.body).toMatchObject({ error: { code: kind } });
  const orchestrator = toOrchestratorError(error);
  const { error: named } = orchestrator.body as { error: { code: number; message: string } };
  expect(named.message).toBe(kind);
  const redis = toRedisError(error);
  const { error_code } = redis.body as { error_code: string };
  return [native.status, orchestrator.status, named.code, redis.status, error_code, toFailure(error).code];
}

test("an error kind without its own codes uses those of its class", () => {
  const unavailable = [503, 503, 1503, 503, "upgrade_required", "node_config_mismatch"];
  expect(codesOf("upgrade_required")).toEqual(unavailable);
  expect(codesOf("group_exists")).toEqual([409, 409, 1409, 409, "group_exists", "internal_error"]);
  expect(codesOf("group_not_found")).toEqual([404, 404, 1404, 404, "group_not_found", "internal_error"]);
  expect(codesOf("group_in_use")).toEqual([409, 409, 1409, 409, "group_in_use", "internal_error"]);
});

test.each(KINDS)("%s keeps its statuses, codes and numbers", (kind) => {
  expect(codesOf(kind)).toEqual(STABLE_ERROR_CODES[kind]);
});
