import { Type } from "typebox";

import { CERTIFICATE_CHARS_MAX } from "#shared/registry/limits.ts";

// The cluster's certificate authority, in the native API (docs/reference/api/native.md).

const Pem = Type.String({ maxLength: CERTIFICATE_CHARS_MAX / 2 });

export const Authority = Type.Object({
  /** The certificates to trust, in PEM: the CA's, then those that overlap with it. Null if there is no CA yet. */
  certificate: Type.Union([Type.String(), Type.Null()]),
  /** Whether the CA also issues certificates to hosts whose current ones were generated before 0.3.0. */
  for_all: Type.Boolean(),
  /** The next CA of a pending renewal. Since 0.6.0. */
  next: Type.Optional(Type.Object({ certificate: Type.String(), created_at_ms: Type.Integer() })),
});

/** Pass both certificate and key to import a CA, or neither to generate one. */
export const NewAuthority = Type.Object(
  { certificate: Type.Optional(Pem), key: Type.Optional(Pem) },
  { additionalProperties: false },
);
export const AuthorityPatch = Type.Object({ for_all: Type.Literal(true) });
