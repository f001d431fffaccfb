import type { StepWish } from "#shared/jobs/wish.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { INSTANCE_KINDS } from "#shared/model/instances.ts";
import { instancesByName, isPinned, placeOf } from "#shared/registry/queries/instances.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { Member } from "#shared/registry/records/member.ts";
import { allocate, type Wishes } from "./allocation.ts";
import type { Scene } from "./scene.ts";
import {
  answers,
  caughtUp,
  commands,
  failing,
  hostOf,
  MAKE_MS_MAX,
  noRoom,
  onHost,
  settle,
  START_MS_MAX,
  workOn,
  type InstanceWork,
} from "./steps.ts";
import { instanceView } from "./views.ts";

// Plans moves of instances between hosts.

/** Name of the host task that migrates a running VM. */
export const MIGRATE = "instances.migrate";

/** Whether a VM keeps running (`live`) or is paused while its memory is migrated. */
export type MigrationMode = "live" | "non-live";
/** Without `migration`, the instance is stopped and then started on the new host. */
type Moving = Wishes & { readonly migration?: MigrationMode };

/** Plans moving an instance to another host, whether or not its current host is responsive. */
export function moveInstance(scene: Scene, instance: Instance, wishes: Moving = {}): InstanceWork {
  const [work] = moveAll(scene, [instance], wishes);
  return work as InstanceWork;
}

/** Plans a move for each instance on a host. */
export function evacuateHost(
  scene: Scene,
  peer: MemberId,
  wishes: Wishes = {},
): readonly { readonly instance: Instance; readonly work: InstanceWork }[] {
  const instances = instancesByName(scene.registry).filter((one) => placeOf(one) === peer);
  const works = moveAll(scene, instances, wishes);
  return instances.map((instance, i) => ({ instance, work: works[i] as InstanceWork }));
}

/** The instances must all be on the same host. */
function moveAll(scene: Scene, instances: readonly Instance[], wishes: Moving): readonly InstanceWork[] {
  const [first] = instances;
  if (first === undefined) return [];
  const from = hostOf(scene, first);
  const isThere = from !== null && answers(scene, from);
  // Local disks must be copied, which requires their host to be responsive.
  const free = instances.filter((one) => isThere || !isPinned(one) || !one.made);
  const found = allocate(scene, free, {
    without: new Set([placeOf(first) ?? ""]),
    ignorePolicy: true,
    ...wishes,
    // A responsive source host resyncs the replica before the move.
    ...(isThere && { evenIfBehind: true }),
  });
  return instances.map((instance) => {
    const { uuid, name, replica, made } = instance;
    const place = found[free.indexOf(instance)];
    if (place === undefined) {
      const where = from === null ? "a host that has left" : `${from.name}, which does not answer`;
      const reason = `its disks are on ${where}; bring it back, or have them made anew (muster instances remake)`;
      return failing({ kind: "change_refused", facts: { what: `move ${name}`, reason } });
    }
    if (place.host === null) return noRoom(name, place);
    const trusted = wishes.evenIfBehind === true ? [commands({ type: "instance.trust", uuid })] : [];
    const before = replica === undefined || !made ? [] : isThere ? [caughtUp(uuid, from)] : trusted;
    const { migration: mode } = wishes;
    const steps =
      mode === undefined || from === null || !canMigrate(scene, instance)
        ? movedTo(instance, place.host)
        : migratedTo(instance, { from, to: place.host, mode });
    return workOn(uuid, place.host, [...before, ...steps], place.log);
  });
}

/** Returns whether an instance appears to be a running VM whose memory can be migrated. */
export function canMigrate(scene: Scene, instance: Instance): boolean {
  const { kind, wanted } = instance;
  if (!INSTANCE_KINDS[kind].isMachine || wanted !== "up") return false;
  const { host, report } = instanceView(scene, instance);
  // A missing report is accepted, since the VM may have only just arrived on its host.
  return host !== null && answers(scene, host) && report?.state !== "ended" && report?.state !== "failed";
}

export function migratedTo(
  { uuid }: Instance,
  { from, to, mode }: { readonly from: Member; readonly to: Member; readonly mode: MigrationMode },
): StepWish[] {
  return [
    commands({ type: "instance.migrate", uuid, to: to.peer }),
    onHost(MIGRATE, from, { uuid, mode }, MAKE_MS_MAX),
    settle(uuid, to, START_MS_MAX),
  ];
}

export function movedTo({ uuid, graceS }: Instance, host: Member): StepWish[] {
  const timeoutMs = START_MS_MAX + graceS * 1000;
  return [
    commands({ type: "instance.release", uuid, next: host.peer }),
    {
      do: "until",
      conditions: [{ topic: "instances", id: uuid, is: { field: "host", in: [host.peer] } }],
      timeout_ms: timeoutMs,
    },
    settle(uuid, host, MAKE_MS_MAX),
  ];
}
