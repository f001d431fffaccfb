import { Type } from "typebox";

import type { RunOwner } from "#shared/model/one-off-instances.ts";
import type { Instance } from "#shared/registry/records/instance.ts";

// At level 6, three fields of an instance are strings in its `metadata`, which no API shows or sets.

type Metadata = Readonly<Record<string, string>>;
type Fields = Pick<Instance, "owner" | "oneOffStarted" | "awaitsData">;
export type WithMetadata<T> = T & { readonly metadata?: Metadata };

/** The frozen `instance.create` requires this field. Today's ignores it. */
export const METADATA_FIELD = { metadata: Type.Record(Type.String(), Type.String()) };

const NAME_KEYS = { release: "before_release", task: "muster.task", group: "muster.command_of" } as const;
/** Holds `KIND:ID`. A command's instance lacks it. */
const ID_KEY = "muster.owner";

/** Returns the three fields of a record of either level. */
export function fieldsOf(instance: WithMetadata<Fields>): Fields {
  const { metadata } = instance;
  if (metadata === undefined) return instance;
  const [node, of] = [metadata["elastic_node"], runOwnerIn(metadata)];
  const awaitsData = metadata["awaits_data"] as Instance["awaitsData"];
  return {
    ...(node !== undefined && { owner: { kind: "node", id: node } }),
    ...(of && { owner: { kind: "run", of } }),
    ...("before_release_started" in metadata && { oneOffStarted: true }),
    ...(awaitsData && { awaitsData }),
  };
}

function runOwnerIn(metadata: Metadata): RunOwner | undefined {
  const kind = (["task", "group"] as const).find((one) => NAME_KEYS[one] in metadata);
  if (kind === undefined) return NAME_KEYS.release in metadata ? releaseOwnerIn(metadata) : undefined;
  return { kind, id: metadata[ID_KEY]?.split(":")[1] ?? "", name: metadata[NAME_KEYS[kind]] ?? "" };
}

export function releaseOwnerIn(metadata: Metadata) {
  const [kind, id = ""] = metadata[ID_KEY]?.split(":") ?? [];
  const workload = kind === "group" ? kind : "instance";
  return { kind: "release", workload, id, name: metadata[NAME_KEYS.release] ?? "" } as const;
}

export function metadataOf(owner: RunOwner): Metadata {
  const id = `${owner.kind === "release" ? owner.workload : owner.kind}:${owner.id}`;
  return { [NAME_KEYS[owner.kind]]: owner.name, ...(owner.kind !== "group" && { [ID_KEY]: id }) };
}

/** Returns the fields of `instance.change` that make a change at the level of the record. */
export function changeOf(
  { metadata }: WithMetadata<Fields>,
  change: { readonly one_off_started: true } | { readonly awaits_data: false },
): Partial<typeof change> {
  if (metadata === undefined) return change;
  const { awaits_data: _ended, ...others } = metadata;
  const fields: object = {
    metadata: "awaits_data" in change ? others : { ...metadata, before_release_started: "true" },
  };
  return fields;
}

/** Level 6 has no run for a `before_release`. Its job creates the instance, whose metadata names the owner. */
export function releaseAt<R, C>({ level }: { readonly level: number }, release: R, create: C): R | C {
  return level < 7 ? create : release;
}
