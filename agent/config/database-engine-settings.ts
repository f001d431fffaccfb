import { resolve } from "node:path";

import { Type } from "typebox";

import type { EngineSetting, RedisFiles } from "#agent/ports/database-engines.ts";
import { EngineKind, ENGINES } from "#shared/model/engine-kinds.ts";
import { REDIS_FILES } from "#shared/lib/redis-credential-files.ts";
import { fieldErrors, normalizeFields, type Fields } from "#shared/model/field-validation.ts";
import { isRecord } from "#shared/lib/json.ts";
import { parseSocketAddress } from "./address-parsers.ts";

const DECLARABLE = EngineKind.enum.filter((kind) => ENGINES[kind].isDeclarable);

const Text = Type.String({ minLength: 1, maxLength: 4096 });
const NAME = "^[A-Za-z0-9]([A-Za-z0-9._-]*[A-Za-z0-9])?$";
const Path = { schema: Type.String({ pattern: "^/", maxLength: 4096 }), rule: "is not an absolute path" };
const UUID = "^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$";

const FIELDS: Fields = {
  engine: { schema: Type.Enum(DECLARABLE), rule: `is not one of ${DECLARABLE.join(", ")}` },
  name: {
    schema: Type.String({ pattern: NAME, maxLength: 63 }),
    rule: "is not a valid name; use at most 63 letters, digits, dots, dashes and underscores",
  },
  uuid: { schema: Type.String({ pattern: UUID }), rule: "is not a UUID in lower case" },
  work_dir: Path,
  listen: {
    schema: Type.Refine(Text, isFixedSocketAddress),
    rule: "is not ADDR:PORT (an IP address, IPv6 in brackets, and a port)",
  },
  command: {
    schema: Type.Array(Text, { minItems: 1, maxItems: 64 }),
    rule: "is not a list of a program and its arguments",
  },
  managed: { schema: Type.Boolean(), rule: "is neither true nor false" },
  isolated: { schema: Type.Boolean(), rule: "is neither true nor false" },
  ...Object.fromEntries(REDIS_FILES.map((key) => [key, Path])),
};
const REQUIRED = ["engine", "name", "work_dir", "listen"];

interface EngineEntry extends RedisFiles {
  readonly engine: EngineKind;
  readonly name: string;
  readonly uuid?: string;
  readonly work_dir: string;
  readonly listen: string;
  readonly command?: [string, ...string[]];
  readonly managed?: boolean;
  readonly isolated?: boolean;
}

/** Parses the `number`th entry of the `engines` setting, or returns its validation errors. */
export function parseEngine(item: unknown, number: number): EngineSetting | readonly string[] {
  if (!isRecord(item)) {
    return [`entry ${number} is not an object like {"engine": "tarantool", "name": "tnt1", …}`];
  }
  const given = normalizeFields(item, FIELDS);
  const name = typeof given["name"] === "string" ? ` (${given["name"]})` : "";
  const errors = [...validateEntry(given)];
  if (errors.length > 0) return errors.map((rule) => `entry ${number}${name}: ${rule}`);
  const entry = given as unknown as EngineEntry;
  return {
    engine: entry.engine,
    name: entry.name,
    uuid: entry.uuid ?? null,
    workDir: resolve(entry.work_dir),
    listen: parseSocketAddress(entry.listen) ?? { address: "", port: 0 },
    command: entry.command ?? null,
    managed: entry.managed ?? true,
    ...(entry.isolated !== undefined && { isolated: entry.isolated }),
    ...filesOf(entry),
  };
}

function filesOf(entry: EngineEntry): Pick<EngineSetting, "files"> {
  const given = REDIS_FILES.flatMap((key) => {
    const path = entry[key];
    return path === undefined ? [] : [[key, resolve(path)] as const];
  });
  return given.length === 0 ? {} : { files: Object.fromEntries(given) };
}

function* validateEntry(item: Readonly<Record<string, unknown>>): Generator<string> {
  // If `login_file` holds the login instead of a path, mask it to keep it out of logs.
  const isLogin = typeof item["login_file"] === "string" && !item["login_file"].startsWith("/");
  yield* fieldErrors(isLogin ? { ...item, login_file: "********" } : item, FIELDS, REQUIRED);
  if (item["managed"] === false && Object.hasOwn(item, "command"))
    yield "`command` cannot be set when `managed` is false, because the agent does not start that database";
  const has = (key: string): boolean => Object.hasOwn(item, key);
  const given = REDIS_FILES.filter(has);
  const [first] = given;
  if (first === undefined) return;
  const isKnown = Object.hasOwn(ENGINES, String(item["engine"]));
  if (isKnown && !ENGINES[item["engine"] as EngineKind].hasAccessFiles)
    yield `\`${first}\` applies only to Redis; the agent connects to Tarantool through its \`work_dir\``;
  else if (item["managed"] !== false && !has("command"))
    yield `\`${first}\` applies only to a Redis that is configured outside muster; remove it, set \`managed\` to false, or set \`command\``;
  if (has("tls_cert_file") !== has("tls_key_file"))
    yield "`tls_cert_file` and `tls_key_file` must be set together";
  if (has("tls_cert_file") && !has("tls_ca_file")) yield "`tls_ca_file` is missing";
}

/** Rejects port 0: other hosts must be able to find the database at its configured address. */
function isFixedSocketAddress(value: unknown): boolean {
  const port = typeof value === "string" ? parseSocketAddress(value)?.port : undefined;
  return port !== undefined && port > 0;
}

export function* findEngineConflicts(engines: readonly EngineSetting[]): Generator<string> {
  const of = {
    name: (engine: EngineSetting) => engine.name,
    uuid: (engine: EngineSetting) => engine.uuid,
    work_dir: (engine: EngineSetting) => engine.workDir,
  };
  for (const [key, read] of Object.entries(of)) {
    const seen = new Set<string>();
    for (const value of engines.map(read)) {
      if (value !== null && seen.has(value)) yield `two databases have the ${key} ${value}`;
      if (value !== null) seen.add(value);
    }
  }
}
