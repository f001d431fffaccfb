import type { ClusterView } from "#shared/instances/cluster-view.ts";
import type { PlacementConstraints } from "#shared/instances/host-selection.ts";
import { prepareMoveSteps } from "#shared/instances/image-preparation.ts";
import {
  commands,
  DISK_TASK_TIMEOUT_MS,
  hostTaskStep,
  isHostResponsive,
  refusedPlan,
  settleStep,
  START_MS_MAX,
  type InstancePlan,
} from "#shared/instances/job-steps.ts";
import type { StepSpec } from "#shared/jobs/job-spec.ts";
import { formatNameList } from "#shared/lib/human-readable-format.ts";
import { runOwnerOf } from "#shared/registry/queries/instance-owners.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import { labelOf, volumeSetOf, type VolumeSet } from "#shared/registry/queries/volumes.ts";
import type { Volume } from "#shared/registry/records/volume.ts";
import { needsOf, placeVolumes, type VolumePlacement } from "./placement.ts";

/** The host task that ends once a volume's owner has handed it over. */
export const HAND_OVER_TASK = "volumes.hand-over";

type Constraints = Pick<PlacementConstraints, "among" | "evenIfBehind">;

/** Plans moving a volume to another host, together with its users and their other volumes. */
export function moveVolume(view: ClusterView, volume: Volume, constraints: Constraints = {}): InstancePlan {
  const { registry } = view;
  const [set, { id, term }] = [volumeSetOf(registry, volume), volume];
  const what = `move the volume ${labelOf(registry, volume)}`;
  const from = registry.members.get(set.host);
  const isOwnerUp = from !== undefined && isHostResponsive(view, from);
  const found = targetOf(view, set, constraints, isOwnerUp);
  if (found.host === null) {
    const lost = isOwnerUp
      ? []
      : [`its host ${nameOf(registry, set.host)} is not responding, so only its replica's host can take it`];
    return refusedPlan(what, [...lost, ...found.reasons].join("; "));
  }
  const { host: to } = found;
  const running = set.users.filter((one) => one.wanted === "up" && runOwnerOf(one) === undefined);
  const images = new Map(running.map((one) => [one.system, one]));
  const change: readonly StepSpec[] = isOwnerUp
    ? [
        ...[...images.values()].flatMap((one) => prepareMoveSteps(view, one, to)),
        commands({ type: "volume.move", id, to: to.peer }),
        hostTaskStep(HAND_OVER_TASK, from, { id }, DISK_TASK_TIMEOUT_MS),
        { do: "commands", commands: [{ type: "volume.move", id, to: null }], only: "rollback" },
      ]
    : [commands({ type: "volume.switch", id, term, to: to.peer, force: constraints.evenIfBehind === true })];
  const moving = [
    ...set.volumes.map((one) => `the volume ${labelOf(registry, one)}`),
    ...set.users.map(({ name }) => name),
  ];
  return {
    steps: [...change, ...running.map(({ uuid }) => settleStep(uuid, to, START_MS_MAX))],
    locks: [],
    log: [`moving to ${to.name}: ${formatNameList(moving)}`],
    host: to,
  };
}

/** Prefers the host of a move that is under way, and then one with replicas, which needs no copy. */
function targetOf(
  view: ClusterView,
  set: VolumeSet,
  { among }: Constraints,
  isOwnerUp: boolean,
): VolumePlacement {
  const holders = new Set(set.volumes.flatMap(({ next, replica }) => next ?? replica?.host ?? []));
  const reasons: string[] = [];
  for (const peer of holders) {
    if (among?.has(peer) === false) continue;
    const found = placeVolumes(view, needsOf(set, peer), { beside: set.host, among: new Set([peer]) });
    if (found.host !== null) return found;
    reasons.push(...found.reasons);
  }
  if (isOwnerUp) return placeVolumes(view, needsOf(set), { beside: set.host, among });
  return {
    host: null,
    reasons:
      reasons.length > 0
        ? reasons
        : [holders.size === 0 ? "it has no replica" : "that is not the requested one"],
  };
}
