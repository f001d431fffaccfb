import { Type, type Static } from "typebox";

import { Timestamp, Id } from "./shared-field-schemas.ts";
import { Nullable } from "#shared/model/nullable.ts";

export const FreeForm = Type.Record(Type.String(), Type.Unknown());
export type FreeForm = Readonly<Static<typeof FreeForm>>;

/** A template for the nodes of scaling groups (Senlin clusters API). */
export const Profile = Type.Object({
  id: Id,
  name: Type.String(),
  /** Profile type with version, such as `os.nova.server-1.0`. */
  type: Id,
  /** The profile's immutable spec: `{type, version, properties}`. */
  spec: FreeForm,
  /** The scaling group that the profile was made for, once new ciphertexts keep its ID from proving that. */
  owner: Type.Optional(Id),
  metadata: FreeForm,
  by: Id,
  createdAt: Timestamp,
  updatedAt: Nullable(Timestamp),
});
export type Profile = Readonly<Static<typeof Profile>>;

/** A policy that controls the behavior of the scaling groups it is attached to. */
export const Policy = Type.Object({
  id: Id,
  name: Type.String(),
  /** Policy type with version, such as `senlin.policy.deletion-1.1`. */
  type: Id,
  /** The policy's immutable spec: `{type, version, properties}`. */
  spec: FreeForm,
  by: Id,
  createdAt: Timestamp,
  updatedAt: Nullable(Timestamp),
});
export type Policy = Readonly<Static<typeof Policy>>;
