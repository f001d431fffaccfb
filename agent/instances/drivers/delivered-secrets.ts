import { createHmac, randomBytes, timingSafeEqual } from "node:crypto";

import { Type, type Static } from "typebox";

import { ENVIRONMENT_VARIABLES_MAX } from "#shared/model/instance-environment.ts";

const SALT_BYTES = 32;
const Hex = Type.String({ pattern: "^[0-9a-f]{64}$" });

/**
 * Which secrets and database passwords a process got, as salted digests. A digest allows guessing its value, so it
 * stays in the process's start record, and leaves the host only with a migrating VM.
 */
export const Delivery = Type.Object({
  /** Log index of the registry that the values were read from. */
  index: Type.Integer(),
  salt: Hex,
  /** A value that is not known has no entry. */
  digests: Type.Array(Type.Object({ kind: Type.String(), name: Type.String(), digest: Hex }), {
    maxItems: ENVIRONMENT_VARIABLES_MAX,
  }),
  /** The proxy ports of the process's databases. Absent if they are not known. */
  ports: Type.Optional(Type.Array(Type.Object({ name: Type.String(), port: Type.Integer() }))),
});
export type Delivery = Readonly<Static<typeof Delivery>>;

/** A secret, or a database's password. */
export interface SecretValue {
  readonly kind: "secret" | "database";
  readonly name: string;
  readonly value: Buffer | string;
}

export function deliveryOf(values: readonly SecretValue[], index: number): Delivery {
  const salt = randomBytes(SALT_BYTES).toString("hex");
  const digests = values.map(({ kind, name, value }) => ({
    kind,
    name,
    digest: digestOf(salt, value).toString("hex"),
  }));
  return { index, salt, digests };
}

/** Whether a process is known to have got another value than this one. */
export function gotAnother({ salt, digests }: Delivery, { kind, name, value }: SecretValue): boolean {
  const given = digests.find((one) => one.kind === kind && one.name === name);
  return given !== undefined && !timingSafeEqual(Buffer.from(given.digest, "hex"), digestOf(salt, value));
}

function digestOf(salt: string, value: SecretValue["value"]): Buffer {
  return createHmac("sha256", salt).update(value).digest();
}
