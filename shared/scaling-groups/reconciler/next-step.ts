import { templateOf } from "#shared/scaling-groups/profile-instance-template.ts";
import type { ClusterView } from "#shared/instances/cluster-view.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { CommandOf } from "#shared/registry/command-catalog.ts";
import type { ReconciledGroup } from "#shared/registry/queries/reconciled-groups.ts";
import type { GroupNode } from "#shared/registry/records/group-node.ts";
import { GroupPlacement } from "./group-placement.ts";
import { groupSpecOf } from "./group-spec.ts";
import { reconcileGroup, type GroupSpec, type NodeState } from "./reconcile-group.ts";

export type StepCommand = CommandOf<"scalinggroup.step">;

/** The limit of the command's schema. */
const TEXT_CHARS_MAX = 1024;

interface Inputs {
  readonly nodes: readonly GroupNode[];
  readonly describe: (node: GroupNode, spec: GroupSpec) => NodeState;
  /** The hosts that may take instances only to spread the group. */
  readonly spreadsTo?: ReadonlySet<MemberId>;
  readonly overrides?: Partial<GroupSpec>;
}

/** Runs `reconcileGroup` on a group of the registry, and returns the command that applies its decision. */
export function nextStep(
  view: ClusterView,
  group: ReconciledGroup,
  { nodes, describe, spreadsTo = new Set(), overrides }: Inputs,
): StepCommand {
  const profile = view.registry.profiles.get(group.profile);
  const found = profile === undefined ? "" : templateOf(view, profile);
  const template = typeof found === "string" ? null : found;
  const spec = { ...groupSpecOf(view.registry, group, { template, nodes }), ...overrides };
  const states = nodes.map((node) => describe(node, spec));
  const { commands, reason, detail, failure, failedNode } = reconcileGroup(
    spec,
    states,
    new GroupPlacement(view, group, nodes, spreadsTo),
  );
  const creates = commands.some((one) => "spot" in one);
  return {
    ...emptyStep(group),
    commands: [...commands],
    reason,
    ...(creates && template !== null && { template }),
    ...(detail !== undefined && { detail: clipped(detail) }),
    ...(failure !== undefined && { failure: clipped(failure) }),
    ...(failedNode !== undefined && { failedNode }),
  };
}

export function emptyStep({ id, desiredState: { revision, reason } }: ReconciledGroup): StepCommand {
  return {
    type: "scalinggroup.step",
    id,
    revision,
    commands: [],
    reason: reason === "settled" ? "scaling" : reason,
  };
}

const clipped = (text: string): string => text.slice(0, TEXT_CHARS_MAX).toWellFormed();
