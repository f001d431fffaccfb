import { Type, type Static, type TSchema } from "typebox";
import { Value } from "typebox/value";

import { AppError } from "#shared/errors/app-error.ts";
import { INSTANCE_NAME_CHARS_MAX } from "#shared/registry/limits.ts";
import { PLAIN_UUID } from "#shared/registry/records/fields.ts";

// Folders and files are called by what other members say: by uuids of instances and disks, and by names of exports. All of it is checked here, whoever asks.

/** Of an instance, or of a disk. */
export const PlainUuid = Type.String({ pattern: PLAIN_UUID.source });
/** As instances are called; no dot comes first, so it leads nowhere. */
export const PlainName = Type.String({ pattern: `^[\\w-][\\w.-]{0,${INSTANCE_NAME_CHARS_MAX - 1}}$` });

export function isPlainUuid(text: string): boolean {
  return PLAIN_UUID.test(text);
}

/** What a job or another member says, in this form. Throws bad_request. */
export function formed<S extends TSchema>(schema: S, given: unknown): Static<S> {
  if (Value.Check(schema, given)) return given;
  const [fault] = Value.Errors(schema, given);
  const field = fault?.instancePath.slice(1).replaceAll("/", ".") ?? "";
  throw new AppError("bad_request", { field: field === "" ? "body" : field, rule: "is malformed" });
}

/** The uuid, which is about to be part of a path. */
export function plainUuid(uuid: string): string {
  if (!isPlainUuid(uuid)) throw new AppError("bad_request", { field: "uuid", rule: "is malformed" });
  return uuid;
}
