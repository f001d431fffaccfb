import { Type, type Static, type TSchema } from "typebox";
import { Value } from "typebox/value";

import { malformedError } from "#agent/lib/rpc.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { INSTANCE_NAME_CHARS_MAX } from "#shared/registry/limits.ts";
import { PLAIN_UUID } from "#shared/registry/records/shared-field-schemas.ts";
import type { Instance } from "#shared/registry/records/instance.ts";

// Paths are built from other members' input: instance and disk UUIDs, and export names. All of it is validated here,
// whatever its source.

/** An instance or disk UUID that is safe to use in a path. */
export const PlainUuid = Type.String({ pattern: PLAIN_UUID.source });
/** An instance name. It cannot start with a dot, which prevents path traversal. */
export const PlainName = Type.String({ pattern: `^[\\w-][\\w.-]{0,${INSTANCE_NAME_CHARS_MAX - 1}}$` });

export function isPlainUuid(text: string): boolean {
  return PLAIN_UUID.test(text);
}

export function parseOrBadRequest<S extends TSchema>(schema: S, input: unknown): Static<S> {
  if (Value.Check(schema, input)) return input;
  throw malformedError(schema, input);
}

export function requireInstance({ state }: Pick<Registry, "state">, uuid: string): Instance {
  const instance = state.instances.get(uuid);
  if (instance === undefined) throw new AppError("instance_not_found", { instance: uuid });
  return instance;
}

export function requirePlainUuid(uuid: string): string {
  if (!isPlainUuid(uuid)) throw new AppError("bad_request", { field: "uuid", rule: "is malformed" });
  return uuid;
}
