import { Type, type Static } from "typebox";

import { EncryptedText } from "./workload-values.ts";

export const SECRET_BYTES_MAX = 32 * 1024;
/** Limit on the resolved values of one instance together. They must fit into one request to the root helper. */
export const ENVIRONMENT_BYTES_MAX = 96 * 1024;
export const ENVIRONMENT_VARIABLES_MAX = 64;

/** QEMU's firmware configuration has 32 slots, most of them in use, for names of 55 characters with their prefix. */
const VM_VARIABLES_MAX = 12;
const VM_VARIABLE_NAME_CHARS_MAX = 28;

export const SecretName = Type.String({ pattern: "^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$" });
/** The variables that muster sets itself. */
const RESERVED =
  "PORT|MUSTER_INSTANCE|INSTANCE_(?:NAME|UUID|OS|ADDRESS)|DISK_(?:COUNT|[0-9]+_(?:PATH|SIZE))|NIC_(?:COUNT|[0-9]+_(?:MAC|IP))";
export const VariableName = Type.String({ pattern: `^(?!(?:${RESERVED})$)[A-Za-z_][A-Za-z0-9_]{0,63}$` });
export const VariableText = Type.String({ maxLength: 4096, pattern: "^[^\\u0000]*$" });

const closed = { additionalProperties: false };
export const AddressReference = Type.Object(
  { address: Type.String({ minLength: 1, maxLength: 255 }) },
  { ...closed, description: "HOST:PORT of a scaling group or a standalone instance." },
);
const SECRET_REFERENCES = [
  Type.Object({ secret: SecretName }, { ...closed, description: "The value of a secret." }),
  Type.Object({ secret_file: SecretName }, { ...closed, description: "The path of a file with a secret." }),
  Type.Object(
    { database: Type.String({ minLength: 1, maxLength: 63 }) },
    { ...closed, description: "The URL of a database, with its password." },
  ),
] as const;
export const DatabaseField = Type.Object(
  { ...SECRET_REFERENCES[2].properties, field: Type.Enum(["host", "port", "user", "password", "dbname"]) },
  { ...closed, description: "One part of a database's URL." },
);
export const AddressField = Type.Object(
  { ...AddressReference.properties, field: Type.Enum(["host", "port"]) },
  { ...closed, description: "One part of an address." },
);
const LATER_REFERENCES = [AddressReference, DatabaseField, AddressField] as const;
export const VARIABLE_REFERENCES = [...SECRET_REFERENCES, ...LATER_REFERENCES] as const;

/** Builds the schema of an instance's variables, so that the registry can gate the later references by rules level. */
export const environmentWith = (...later: typeof LATER_REFERENCES) =>
  Type.Record(VariableName, Type.Union([VariableText, EncryptedText, ...SECRET_REFERENCES, ...later]), {
    ...closed,
    maxProperties: ENVIRONMENT_VARIABLES_MAX,
  });

/** An instance's environment variables. Its host decrypts the texts and resolves the references at each start. */
export const Environment = environmentWith(...LATER_REFERENCES);
export type Environment = Static<typeof Environment>;

/** Resolved values by name. */
export type Variables = readonly (readonly [string, string])[];

/** Returns why an instance cannot start with these variables and secret files, or null if it can. */
export function whyTooLarge(variables: Variables, files: Variables): string | null {
  const bytes = new TextEncoder().encode(JSON.stringify([variables, files])).length;
  return bytes > ENVIRONMENT_BYTES_MAX
    ? `the variables and secrets together exceed ${ENVIRONMENT_BYTES_MAX / 1024} KiB`
    : null;
}

/** Returns why a VM cannot have variables with these names, or null if it can. */
export function whyUnfitForVm(names: readonly string[]): string | null {
  return names.length > VM_VARIABLES_MAX || names.some(({ length }) => length > VM_VARIABLE_NAME_CHARS_MAX)
    ? `a VM has at most ${VM_VARIABLES_MAX} variables, with names of at most ${VM_VARIABLE_NAME_CHARS_MAX} characters`
    : null;
}

export function secretsIn(environment: Environment = {}): readonly string[] {
  return Object.values(environment).flatMap((value) => {
    if (typeof value === "string" || "database" in value || "address" in value) return [];
    return "secret" in value ? value.secret : value.secret_file;
  });
}

export function databasesIn(environment: Environment = {}): readonly string[] {
  return Object.values(environment).flatMap((value) =>
    typeof value !== "string" && "database" in value ? value.database : [],
  );
}

export function addressesIn(environment: Environment = {}): readonly string[] {
  return Object.values(environment).flatMap((value) =>
    typeof value !== "string" && "address" in value ? value.address : [],
  );
}

/**
 * Whether a variable lacks the prefix of instance parameters. Such a variable can make a program load code, as
 * `LD_PRELOAD` does, so it needs the same permission and isolation as an image from the registry.
 */
export function hasUnprefixedVariables(environment: Environment = {}): boolean {
  return Object.keys(environment).some((name) => !name.startsWith("OSP_"));
}
