import { Check } from "typebox/schema";

import { tryParseJson } from "#shared/lib/json.ts";
import type { DumpRequest } from "./dump-messages.ts";
import type { GuardRequest } from "./messages.ts";

// These are plain JSON schemas, which are interpreted: TypeBox's builders and compiler would cost each guard memory.
// A newer agent may send further fields.

const Text = { type: "string" } as const;
const Count = { type: "integer", minimum: 0 } as const;
const Amount = { type: "number" } as const;
const FileName = { type: "string", pattern: String.raw`^\w[\w.-]*$` } as const;
const Settings = { type: "object", patternProperties: { "": Text } } as const;

const orNull = <const Schema>(schema: Schema) => ({ anyOf: [schema, { type: "null" }] }) as const;
const listOf = <const Schema>(items: Schema) => ({ type: "array", items }) as const;

function object<const Properties extends object>(properties: Properties) {
  const required = Object.keys(properties) as [keyof Properties & string];
  return { type: "object", properties, required } as const;
}

function message<const Type extends string, const Properties extends object>(type: Type, fields: Properties) {
  return object({ type: { const: type } as const, ...fields });
}

const Lease = object({ term: Count, untilMs: Amount });
const History = object({ timeline: Count, ancestors: listOf(object({ timeline: Count, endLsn: Count })) });

const DataTask = {
  anyOf: [
    message("initialize", { major: orNull(Amount) }),
    message("clone", { major: Count, source: Text }),
    message("rewind", { source: Text, history: History, forkLsn: Count }),
  ],
} as const;

const ArchiveWork = {
  anyOf: [
    message("pack", { port: Count, names: listOf(FileName) }),
    message("backUp", { port: Count, history: History, fromLsn: Count }),
    message("recover", {
      major: Count,
      history: History,
      stop: { anyOf: [object({ atMs: Amount }), object({ reachedLsn: Amount })] },
    }),
    message("discard", { kind: { enum: ["pack", "backUp", "recover"] } }),
  ],
} as const;

const Request = {
  anyOf: [
    message("renew", { lease: Lease }),
    message("state", {}),
    message("demote", {}),
    message("start", {}),
    message("inspectClosed", {}),
    message("restartStandby", {}),
    message("promote", { lease: orNull(Lease), timeline: orNull(Count) }),
    message("restartPrimary", { overrides: Settings }),
    message("begin", { task: DataTask }),
    message("archive", { work: ArchiveWork }),
    message("validate", { major: orNull(Amount), settings: Settings }),
    message("tryStart", { major: orNull(Amount), settings: Settings, memoryBytes: Amount }),
    message("configure", { settings: Settings, files: { ...Settings, propertyNames: FileName } }),
    message("dump", { database: Text }),
  ],
} as const;

/** Returns null for anything but a valid request. */
export function parseRequest(line: string): GuardRequest | DumpRequest | null {
  const request = tryParseJson(line);
  return Check(Request, request) ? request : null;
}
