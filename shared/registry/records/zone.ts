import { Type, type Static } from "typebox";

import { Count, Id } from "./shared-field-schemas.ts";

export const Zone = Type.Object({
  /** The zone's ID: sequential from 1 in creation order, and never reused. */
  id: Count,
  name: Id,
});
export type Zone = Readonly<Static<typeof Zone>>;

/** Distances between zones, by their ids. */
export const Weights = Type.Record(Type.String(), Type.Record(Type.String(), Type.Number({ minimum: 0 })));
export type Weights = Readonly<Record<string, Readonly<Record<string, number>>>>;

/** The zone that muster creates for its replicas if there is none. */
export const DEFAULT_ZONE = "default";
