import { Type, type Static } from "typebox";

import { byText } from "#shared/lib/canonical-json.ts";
import { REFUSAL_NAMES_MAX, TAG_CHARS_MAX, TAGS_MAX } from "#shared/registry/limits.ts";
import { groupByUuid } from "#shared/registry/queries/host-groups.ts";
import { done, refuse, type Outcome, type Refused } from "./result-types.ts";
import { rule, type EntryContext } from "./define-command.ts";
import type { RegistryState } from "#shared/registry/state.ts";

/** The schema is loose so that the reducer validates tags, and a job can fail with that error. */
const Tags = Type.Array(Type.String({ maxLength: 4096 }), { maxItems: TAGS_MAX });

/** Kinds of taggable object. All but the cluster are identified by `id`. */
const TargetKind = Type.Enum(["cluster", "group", "member", "instance", "network"]);
const Tagged = { of: TargetKind, id: Type.String({ maxLength: 128 }) };

/** Ganeti's tag syntax. */
const TAG = /^[\w.+*/:@-]+$/;

const addTags = rule({ ...Tagged, tags: Tags }, (state, { of, id, tags }, entry) =>
  change(state, { of, id }, entry, (existing) => {
    for (const tag of tags) {
      const rule = tag.length > TAG_CHARS_MAX ? "length" : TAG.test(tag) ? null : "characters";
      const truncated = tag.slice(0, TAG_CHARS_MAX);
      if (rule !== null) return refuse("tag_refused", { tag: truncated, rule, limit: TAG_CHARS_MAX });
    }
    const all = new Set([...existing, ...tags]);
    if (all.size > TAGS_MAX) return refuse("tag_refused", { tag: "", rule: "number", limit: TAGS_MAX });
    return [...all];
  }),
);

const removeTags = rule({ ...Tagged, tags: Tags }, (state, { of, id, tags }, entry) =>
  change(state, { of, id }, entry, (existing) => {
    const missing = [...new Set(tags)].filter((tag) => !existing.includes(tag)).toSorted(byText);
    const truncated = missing.slice(0, REFUSAL_NAMES_MAX).map((tag) => tag.slice(0, TAG_CHARS_MAX));
    if (missing.length > 0) return refuse("tags_not_found", { tags: truncated });
    return existing.filter((tag) => !tags.includes(tag));
  }),
);

export const tagRules = { "tags.add": addTags, "tags.remove": removeTags };

function change(
  state: RegistryState,
  { of, id }: { readonly of: Static<typeof TargetKind>; readonly id: string },
  { at }: EntryContext,
  next: (existing: readonly string[]) => string[] | Refused,
): Outcome<Readonly<Record<string, never>>> {
  const { cluster } = state;
  const group = of === "group" ? groupByUuid(state, id) : undefined;
  const member = of === "member" ? state.members.get(id) : undefined;
  const instance = of === "instance" ? state.instances.get(id) : undefined;
  if (cluster === null) return refuse("not_in_cluster", {});
  const network = of === "network" ? state.networks.get(id) : undefined;
  if (of === "network" && network === undefined) return refuse("network_not_found", { network: id });
  if (of === "group" && group === undefined) return refuse("group_not_found", { group: id });
  if (of === "member" && member === undefined) return refuse("member_not_found", { peer: id });
  if (of === "instance" && instance === undefined) return refuse("instance_not_found", { instance: id });
  const before = (group ?? member ?? instance ?? network ?? cluster).tags ?? [];
  const found = next(before);
  if ("ok" in found) return found;
  const tags = found.toSorted(byText);
  if (tags.join(" ") === before.join(" ")) return done([]);
  if (group !== undefined) state.groups.set(id, { ...group, tags, changedAt: at });
  else if (network !== undefined) state.networks.set(id, { ...network, tags, changedAt: at });
  else if (member !== undefined) state.members.set(id, withTags(member, tags));
  else if (instance !== undefined) state.instances.set(id, { ...instance, tags, changedAt: at });
  else state.cluster = withTags(cluster, tags);
  const topic = of === "cluster" ? of : (`${of}s` as const);
  return done([{ topic, op: "set", id: of === "cluster" ? "" : id }]);
}

/** Omits an empty `tags` field, matching records that predate tags. */
function withTags<R extends { readonly tags?: string[] }>(
  { tags: _before, ...others }: R,
  tags: string[],
): R {
  return (tags.length === 0 ? others : { ...others, tags }) as R;
}
