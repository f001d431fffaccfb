import { Type } from "typebox";

import { CERTIFICATE_CHARS_MAX } from "#shared/registry/limits.ts";

// The cluster's certificate authority, in the native API (docs/api/native.md).

const Pem = Type.String({ maxLength: CERTIFICATE_CHARS_MAX / 2 });

export const Authority = Type.Object({
  /** PEM. Null: there is none yet. */
  certificate: Type.Union([Type.String(), Type.Null()]),
  /** Whether it issues also to hosts whose certificates an agent before 0.3.0 has made. */
  for_all: Type.Boolean(),
});

/** Both, or neither: then a new one is made. */
export const NewAuthority = Type.Object(
  { certificate: Type.Optional(Pem), key: Type.Optional(Pem) },
  { additionalProperties: false },
);
export const AuthorityPatch = Type.Object({ for_all: Type.Literal(true) });
