import { liveReportOf, type ClusterView } from "#shared/instances/cluster-view.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { diskOf, splitStorage } from "#shared/model/storage-fields.ts";
import { nodeOf } from "#shared/registry/queries/databases.ts";
import { JOIN_TASK, pendingReplicasOn, type JoinTaskParams } from "./provisioning-tasks.ts";
import type { StepSpec } from "#shared/jobs/job-spec.ts";
import type { RegistryState } from "#shared/registry/state.ts";

const MIB = 2 ** 20;

/**
 * Describes what a host's data disk lacks for `more` bytes of a database's `disk`, or returns null. Reservations count
 * in full, since databases grow into them only later.
 */
export function diskShortage(view: ClusterView, peer: MemberId, more: number): string | null {
  if (more <= 0) return null;
  const { registry } = view;
  const disk = liveReportOf(view, peer)?.facts.live.storage.find(({ kind }) => kind === "persistent");
  const [free, size] = [disk?.free ?? Infinity, disk?.size ?? Infinity];
  const needed = `${Math.ceil(more / MIB)} MiB needed`;
  if (free < more) return `${Math.floor(free / MIB)} MiB free, ${needed}`;
  const existing = (registry.members.get(peer)?.engines ?? []).flatMap(({ uuid, engine }) => {
    const node = nodeOf(registry, uuid);
    return node === undefined ? [] : diskOf(engine, splitStorage(engine, node.cfg).storage);
  });
  const pending = pendingReplicasOn(registry, peer).map((set) => diskOf(set.engine, set));
  const reserved = [...existing, ...pending].reduce(
    (sum, bytes) => sum + bytes,
    view.plannedDisk?.get(peer) ?? 0,
  );
  return reserved + more > size
    ? `its databases already reserve ${Math.ceil(reserved / MIB)} of ${Math.floor(size / MIB)} MiB, ${needed}`
    : null;
}

/** Adds the new replicas of a step that is only tried to `plannedDisk` of a view. */
export function reserveDisk(
  registry: Readonly<RegistryState>,
  step: StepSpec,
  planned: Map<MemberId, number>,
): void {
  if (step.do !== "hosts" || step.work !== JOIN_TASK) return;
  for (const set of step.tasks.map(({ params }) => params as JoinTaskParams))
    for (const { uuid, peer } of set.nodes)
      if (nodeOf(registry, uuid) === undefined)
        planned.set(peer, (planned.get(peer) ?? 0) + diskOf(set.engine, set));
}
