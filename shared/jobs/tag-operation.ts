import type { CommandOf } from "#shared/registry/command-catalog.ts";

import type { OperationPlan } from "./operation-plan.ts";

/** What has tags. `name` is the caller's text for it, and absent for the cluster. */
export type TagOwner = Pick<CommandOf<"tags.add">, "of" | "id"> & { readonly name?: string };

const KINDS = {
  cluster: "cluster",
  group: "nodegroup",
  instance: "instance",
  network: "network",
  member: "node",
} as const satisfies Record<TagOwner["of"], string>;

export function tagOperation(
  type: "tags.add" | "tags.remove",
  { of, id, ...named }: TagOwner,
  tags: string[],
): OperationPlan<"OP_TAGS_SET" | "OP_TAGS_DEL"> {
  return {
    name: type === "tags.add" ? "OP_TAGS_SET" : "OP_TAGS_DEL",
    params: { kind: KINDS[of], tags, ...named },
    commands: [{ type, of, id, tags }],
    result: null,
  };
}
