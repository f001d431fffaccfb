import { Type, type TSchema } from "typebox";
import { Value } from "typebox/value";

import { badRequest } from "./errors.ts";
import type { Opcode } from "./opcode.ts";
import { OPCODES, type OpcodeName } from "./opcodes.ts";

export type Parameters = Readonly<Record<string, unknown>>;

/** What every job takes beside. */
const COMMON: Readonly<Record<string, TSchema>> = {
  depends: Type.Array(Type.Tuple([Type.Integer(), Type.Array(Type.String())]), { maxItems: 64 }),
  priority: Type.Integer({ minimum: -20, maximum: 19 }),
  comment: Type.String({ maxLength: 1024 }),
  debug_level: Type.Integer({ minimum: 0 }),
};

/**
 * The parameters of an opcode: those of the body, and `fixed` ones, which path and query have set. Throws bad_request, in Ganeti's words, for what
 * it does not take.
 */
export function parametersOf(name: OpcodeName, body: unknown, fixed: Parameters): Parameters {
  const { takes, needs = [], renamed = {} }: Opcode = OPCODES[name];
  const given = dictIn(body);
  // Ganeti Web Manager says the same in both places.
  const differs = (key: string): boolean => Object.hasOwn(fixed, key) && fixed[key] !== given[key];
  const clash = Object.keys(given).filter((key) => key === "dry_run" || differs(key));
  if (clash.length > 0) {
    const keys = clash.map((key) => `'${key}'`).join(", ");
    throw badRequest(clash[0] ?? "", `Can't overwrite static parameters {${keys}}`);
  }
  const found: Record<string, unknown> = { ...fixed };
  for (const [key, value] of Object.entries(given)) {
    const own = Object.hasOwn(renamed, key) ? (renamed[key] ?? key) : key;
    if (own !== key && Object.hasOwn(given, own))
      throw badRequest(key, `Parameter '${key}' was renamed to '${own}', but both are specified`);
    const schema = Object.hasOwn(takes, own)
      ? takes[own]
      : Object.hasOwn(COMMON, own)
        ? COMMON[own]
        : undefined;
    if (schema === undefined)
      throw badRequest(
        key,
        `Invalid body parameters: Object ${classNameOf(name)} doesn't support the parameter '${key}'`,
      );
    if (value === null) continue;
    if (!Value.Check(schema, value)) throw failing(name, own);
    found[own] = value;
  }
  for (const [key, value] of Object.entries(fixed))
    if (Object.hasOwn(takes, key) && takes[key] !== undefined && !Value.Check(takes[key], value))
      throw failing(name, key);
  for (const key of needs) if (found[key] === undefined) throw failing(name, key);
  refuseSecrets(found);
  return found;
}

/** Without those that are null, which clients send for what their users have not said. */
export function givenIn(params: unknown): Parameters {
  return Object.fromEntries(Object.entries(params ?? {}).filter(([, value]) => value !== null));
}

/** Everybody who may look at instances and jobs would see them: so they get no further, whatever else is wrong with the order. */
function refuseSecrets(params: Parameters): void {
  for (const key of ["osparams_private", "osparams_secret"])
    if (Object.keys(params[key] ?? {}).length > 0)
      throw badRequest(key, `'${key}' cannot be kept: let the system fetch its secrets from somewhere else`);
}

/** As Ganeti says it of a value that is missing, or none of those that it takes. */
function failing(name: OpcodeName, key: string): Error {
  return badRequest(
    key,
    `Invalid body parameters: ("Parameter '${name}.${key}' fails validation", 'wrong_input')`,
  );
}

/** A body that must be an object; none is an empty one. */
function dictIn(body: unknown): Parameters {
  if (body === undefined || body === null) return {};
  if (typeof body === "object" && !Array.isArray(body)) return body as Parameters;
  throw wrongType(body, "dict");
}

export function wrongType(body: unknown, expected: "dict" | "str" | "list"): Error {
  return badRequest("body", `Body contents: Type is '${typeNameOf(body)}', but '${expected}' is expected`);
}

/** Python's. */
export function typeNameOf(value: unknown): string {
  if (value === undefined || value === null) return "NoneType";
  if (Array.isArray(value)) return "list";
  if (typeof value === "number") return Number.isInteger(value) ? "int" : "float";
  return { string: "str", boolean: "bool" }[typeof value as string] ?? "dict";
}

/** `OP_GROUP_ADD` is an `OpGroupAdd`. */
function classNameOf(name: OpcodeName): string {
  const words = name.toLowerCase().split("_");
  return words.map((word) => word.charAt(0).toUpperCase() + word.slice(1)).join("");
}
