import { Type, type Static } from "typebox";

import { Id } from "./shared-field-schemas.ts";

/** Lies above the ports of databases and instances, and below Linux's ephemeral range. */
export const ADDRESS_PORTS = { first: 31_000, count: 1000 };

/**
 * The port at which a host's own instances reach a scaling group or standalone instance. The record exists while an
 * instance's variable or `uses` names it or its group has `https`, whether or not the target exists yet.
 */
export const WorkloadAddress = Type.Object({ name: Id, port: Type.Integer() });
export type WorkloadAddress = Readonly<Static<typeof WorkloadAddress>>;
