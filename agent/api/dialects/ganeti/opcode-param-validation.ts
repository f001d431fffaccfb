import { Type, type TSchema } from "typebox";
import { Value } from "typebox/value";

import { badRequest } from "./errors.ts";
import type { Opcode } from "./opcode-schema.ts";
import { OPCODES, type OpcodeName } from "./opcodes.ts";

export type OpcodeParams = Readonly<Record<string, unknown>>;

const COMMON_PARAMS: Readonly<Record<string, TSchema>> = {
  depends: Type.Array(Type.Tuple([Type.Integer(), Type.Array(Type.String())]), { maxItems: 64 }),
  priority: Type.Integer({ minimum: -20, maximum: 19 }),
  comment: Type.String({ maxLength: 1024 }),
  debug_level: Type.Integer({ minimum: 0 }),
};

/** Validates body parameters and adds the URL's `fixed` ones. Throws `bad_request` in Ganeti's wording. */
export function parseOpcodeParams(name: OpcodeName, body: unknown, fixed: OpcodeParams): OpcodeParams {
  const { takes, needs = [], renamed = {} }: Opcode = OPCODES[name];
  const given = requireDict(body);
  // Allow equal duplicates: Ganeti Web Manager sends parameters in both the URL and the body.
  const differs = (key: string): boolean => Object.hasOwn(fixed, key) && fixed[key] !== given[key];
  const clash = Object.keys(given).filter((key) => key === "dry_run" || differs(key));
  if (clash.length > 0) {
    const keys = clash.map((key) => `'${key}'`).join(", ");
    throw badRequest(clash[0] ?? "", `Can't overwrite static parameters {${keys}}`);
  }
  const accepted: Opcode["takes"] = { ...COMMON_PARAMS, ...takes };
  const found: Record<string, unknown> = { ...fixed };
  for (const [key, value] of Object.entries(given)) {
    const canonical = Object.hasOwn(renamed, key) ? (renamed[key] ?? key) : key;
    if (canonical !== key && Object.hasOwn(given, canonical))
      throw badRequest(key, `Parameter '${key}' was renamed to '${canonical}', but both are specified`);
    const schema = Object.hasOwn(accepted, canonical) ? accepted[canonical] : undefined;
    if (schema === undefined)
      throw badRequest(
        key,
        `Invalid body parameters: Object ${classNameOf(name)} doesn't support the parameter '${key}'`,
      );
    if (value === null) continue;
    if (!Value.Check(schema, value)) throw invalidParameter(name, canonical);
    found[canonical] = value;
  }
  for (const [key, value] of Object.entries(fixed))
    if (Object.hasOwn(takes, key) && takes[key] !== undefined && !Value.Check(takes[key], value))
      throw invalidParameter(name, key);
  for (const key of needs) if (found[key] === undefined) throw invalidParameter(name, key);
  refuseSecrets(found);
  return found;
}

/** Drops null values, which clients send for unset options. */
export function withoutNulls(params: unknown): OpcodeParams {
  return Object.fromEntries(Object.entries(params ?? {}).filter(([, value]) => value !== null));
}

/** Rejects the OS parameters that Ganeti hides, because muster hides and encrypts the ordinary ones. */
function refuseSecrets(params: OpcodeParams): void {
  for (const key of ["osparams_private", "osparams_secret"])
    if (Object.keys(params[key] ?? {}).length > 0)
      throw badRequest(key, `'${key}' is not supported; use 'osparams', which only administrators can read`);
}

function invalidParameter(name: OpcodeName, key: string): Error {
  return badRequest(
    key,
    `Invalid body parameters: ("Parameter '${name}.${key}' fails validation", 'wrong_input')`,
  );
}

function requireDict(body: unknown): OpcodeParams {
  if (body === undefined || body === null) return {};
  if (typeof body === "object" && !Array.isArray(body)) return body as OpcodeParams;
  throw wrongType(body, "dict");
}

export function wrongType(body: unknown, expected: "dict" | "str" | "list"): Error {
  return badRequest(
    "body",
    `Body contents: Type is '${pythonTypeName(body)}', but '${expected}' is expected`,
  );
}

export function pythonTypeName(value: unknown): string {
  if (value === undefined || value === null) return "NoneType";
  if (Array.isArray(value)) return "list";
  if (typeof value === "number") return Number.isInteger(value) ? "int" : "float";
  return { string: "str", boolean: "bool" }[typeof value as string] ?? "dict";
}

/** Converts `OP_GROUP_ADD` to `OpGroupAdd`. */
function classNameOf(name: OpcodeName): string {
  const words = name.toLowerCase().split("_");
  return words.map((word) => word.charAt(0).toUpperCase() + word.slice(1)).join("");
}
