import { Type, type Static } from "typebox";

const CHARS_MAX = 255;

const ClusterName = Type.String({ minLength: 1, maxLength: CHARS_MAX });
/** A type list instead of a union, so that a mismatch yields one validation error. */
const TextOrNull = Type.Unsafe<string | null>({ type: ["string", "null"] });

export const EnableBody = Type.Object(
  {
    name: ClusterName,
    binary: Type.Optional(Type.Unsafe<string | null>({ ...TextOrNull, maxLength: CHARS_MAX })),
  },
  { additionalProperties: false },
);
export const DisableBody = Type.Object(
  { ...EnableBody.properties, disabled_reason: Type.Optional(TextOrNull) },
  { additionalProperties: false },
);
export type DisableBody = Static<typeof DisableBody>;
