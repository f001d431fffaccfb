import type { Manifest, ManifestChange } from "#shared/contract/manifest.ts";
import { formatNameList } from "#shared/lib/human-readable-format.ts";
import type { Draft } from "./draft.ts";
import { isSame, type Values } from "./section.ts";

// What a plan says about the fields that a workload's spec leaves out.

type Fields = ManifestChange["fields"];

/** Shows a field that returns to its default as removed, since the default may be a mere stand-in, such as port 0. */
export function withRemovedFields(fields: Fields, spec: Values, defaults: Values): Fields {
  return fields.map(({ field, from, to }) => {
    const isDefault = (value: unknown): boolean =>
      Object.hasOwn(defaults, field) && isSame(value, defaults[field]);
    return {
      field,
      from: field === "container_port" && isDefault(from) ? null : from,
      to: spec[field] === undefined && isDefault(to) ? null : to,
    };
  });
}

const SECTIONS = new Map<string, "instances" | "scaling_groups" | "tasks">([
  ["instance", "instances"],
  ["scaling group", "scaling_groups"],
  ["task", "tasks"],
]);

/**
 * Names the workloads that are about to get the default memory limit, which is too small for most applications. An
 * existing workload's `memory` is then shown as removed.
 */
export function noteDefaultMemory({ changes, notes }: Draft, manifest: Manifest): void {
  const defaulted: { readonly name: string; readonly limit: string }[] = [];
  for (const { action, kind, name, fields } of changes) {
    const section = SECTIONS.get(kind);
    const spec = section && manifest[section]?.[name];
    const memory = fields.find(({ field }) => field === "memory");
    if (spec === undefined || spec.memory !== undefined || typeof memory?.to !== "string") continue;
    defaulted.push({ name, limit: memory.to });
    if (action === "change") memory.to = null;
  }
  for (const [limit, same] of Map.groupBy(defaulted, (one) => one.limit))
    notes.push(
      `The default memory limit of ${limit} applies to ${formatNameList(same.map(({ name }) => name))}. An instance that uses more is killed; \`memory\` sets another limit.`,
    );
}
