import { Type } from "typebox";

import type { SystemSetting } from "#agent/ports/instances.ts";
import { brokenFields, meantFields, type Fields } from "#shared/model/fields.ts";
import { InstanceKind } from "#shared/model/instances.ts";

/** Each field of something that instances may run. */
const FIELDS: Fields = {
  name: {
    schema: Type.String({ pattern: "^[A-Za-z0-9]([A-Za-z0-9._+-]*[A-Za-z0-9])?$", maxLength: 64 }),
    rule: "is not a name of at most 64 letters, digits, dots, dashes, underscores and plus signs",
  },
  kind: { schema: InstanceKind, rule: `is none of ${InstanceKind.enum.join(", ")}` },
  command: {
    schema: Type.Array(Type.String({ minLength: 1, maxLength: 4096 }), { minItems: 1, maxItems: 64 }),
    rule: 'is not a list of a program and its arguments, like ["/usr/bin/python3", "-m", "http.server"]',
  },
  user: {
    schema: Type.String({ pattern: "^[A-Za-z_][A-Za-z0-9_.-]*$", maxLength: 32 }),
    rule: "is not the name of a user",
  },
};

type Written = Partial<SystemSetting> & Pick<SystemSetting, "name">;

/** Reads one entry of the setting `systems`, the `number`th; else the rules that it breaks. */
export function parseSystem(item: unknown, number: number): SystemSetting | readonly string[] {
  if (typeof item !== "object" || item === null || Array.isArray(item))
    return [`entry ${number} is no object like {"name": "web", "command": ["/usr/bin/nginx"]}`];
  const given = meantFields(item as Readonly<Record<string, unknown>>, FIELDS);
  const name = typeof given["name"] === "string" ? ` (${given["name"]})` : "";
  const isFake = given["kind"] === "fake";
  const broken = [...brokenFields(given, FIELDS, isFake ? ["name"] : ["name", "command"])];
  if (isFake && Object.hasOwn(given, "command"))
    broken.push("`command` is not for a fake, which runs nothing");
  if (broken.length > 0) return broken.map((rule) => `entry ${number}${name}: ${rule}`);
  const { kind = "process", command = null, user = null, ...same } = given as unknown as Written;
  return { ...same, kind, command, user };
}

/** Names that two of them cannot have both. */
export function* sharedBySystems(systems: readonly SystemSetting[]): Generator<string> {
  const seen = new Set<string>();
  for (const { name } of systems) {
    if (seen.has(name)) yield `two systems have the name ${name}`;
    seen.add(name);
  }
}
