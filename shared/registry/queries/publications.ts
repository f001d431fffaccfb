import { byText } from "#shared/lib/canonical-json.ts";
import { defineIndex } from "#shared/lib/indexed-map.ts";
import { isRecord } from "#shared/lib/json.ts";
import { hostPortOf, parsePublish, type Publication, type Publish } from "#shared/model/published-ports.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { nodeIdOf } from "./instance-owners.ts";

type State = Readonly<RegistryState>;

/** A run in a group's release has the group's fields, but serves nothing. */
const publishing = defineIndex((one: Instance) =>
  one.publish === undefined || one.owner?.kind === "run" || one.deleting ? [] : ["all"],
);

export interface Publisher {
  /** The scaling group or standalone instance. */
  readonly name: string;
  readonly publication: Publication;
  /** Returns how one of the workload's instances publishes the same port of the hosts, if it does. */
  readonly publicationOf: (instance: Instance) => Publication | undefined;
}

/** Returns the name of an instance's scaling group, or else its own. */
export function workloadNameOf({ groupNodes, scalingGroups }: State, instance: Instance): string {
  return scalingGroups.get(groupNodes.get(nodeIdOf(instance) ?? "")?.cluster ?? "")?.name ?? instance.name;
}

/** Returns each published port with its workload. If two ask for one port, that with the oldest instance has it. */
export function publishersOf(state: State): Publisher[] {
  const instances = [...publishing(state.instances).get("all")].toSorted(
    (a, b) => a.createdAt - b.createdAt || byText(a.uuid, b.uuid),
  );
  const byPort = new Map<string, Publisher>();
  for (const instance of instances)
    for (const publication of parsePublish(instance.publish)) {
      const key = hostPortOf(publication);
      const publicationOf = (one: Instance) =>
        parsePublish(one.publish).find((other) => hostPortOf(other) === key);
      if (!byPort.has(key))
        byPort.set(key, { name: workloadNameOf(state, instance), publication, publicationOf });
    }
  return [...byPort].toSorted(([a], [b]) => byText(a, b)).map(([, publisher]) => publisher);
}

/** Returns a list among the fields of a group's template. */
export function templateListOf(
  { profiles }: State,
  group: ScalingGroup,
  field: "publish" | "aliases",
): readonly unknown[] {
  const properties = profiles.get(group.profile)?.spec["properties"];
  const list = isRecord(properties) ? properties[field] : null;
  return Array.isArray(list) ? list : [];
}

/** Maps each published port, such as `2222/tcp`, to its workload. A group has its ports also without an instance. */
export function publishedPortsOf(state: State): ReadonlyMap<string, Pick<Publisher, "name" | "publication">> {
  const ofGroups = state.scalingGroups.values().flatMap((group) =>
    parsePublish(templateListOf(state, group, "publish") as Publish).map((publication) => ({
      name: group.name,
      publication,
    })),
  );
  return new Map([...ofGroups, ...publishersOf(state)].map((one) => [hostPortOf(one.publication), one]));
}
