import type { StepWish } from "#shared/jobs/wish.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { Member } from "#shared/registry/records/member.ts";
import { allocateReplica, type Wishes } from "./allocation.ts";
import { canMigrate, migratedTo, movedTo } from "./moves.ts";
import type { Scene } from "./scene.ts";
import {
  answers,
  caughtUp,
  commands,
  failing,
  homeless,
  hostOf,
  noRoom,
  unreachable,
  workOn,
  type InstanceWork,
} from "./steps.ts";

/**
 * Which copy of mirrored disks is rebuilt from the other (Ganeti remote API: `replace-disks`): the primary's, the
 * replica in place, the replica on a new host, or only the replica's missing writes.
 */
export const REPLACEMENTS = ["on_primary", "on_secondary", "new_secondary", "auto"] as const;
export type Replacement = (typeof REPLACEMENTS)[number];

/** Plans rebuilding one copy of an instance's mirrored disks. A running instance keeps running. */
export function replaceDisks(
  scene: Scene,
  instance: Instance,
  mode: Replacement,
  wishes: Wishes,
): InstanceWork {
  const { uuid, name, replica } = instance;
  const host = hostOf(scene, instance);
  if (host === null) return homeless(instance);
  if (!answers(scene, host)) return unreachable(host);
  const copied = (from: Member, to: Member): StepWish[] => [
    commands({ type: "instance.mirror", uuid, to: to.peer }),
    caughtUp(uuid, from),
  ];
  if (mode === "new_secondary") {
    const place = allocateReplica(scene, instance, host, wishes);
    return place.host === null
      ? noRoom(name, place)
      : workOn(uuid, host, copied(host, place.host), place.log);
  }
  const secondary = scene.registry.members.get(replica?.host ?? "");
  if (secondary === undefined) {
    const reason = "no host has a replica of them; choose one (muster instances replica --to)";
    return failing({ kind: "change_refused", facts: { what: `replace the disks of ${name}`, reason } });
  }
  if (!answers(scene, secondary)) return unreachable(secondary);
  if (mode === "auto") return workOn(uuid, host, [caughtUp(uuid, host)]);
  if (mode === "on_secondary") return workOn(uuid, host, copied(host, secondary));
  const moved = (from: Member, to: Member): StepWish[] =>
    canMigrate(scene, instance) ? migratedTo(instance, { from, to, mode: "live" }) : movedTo(instance, to);
  const steps = [
    caughtUp(uuid, host),
    ...moved(host, secondary),
    ...copied(secondary, host),
    ...moved(secondary, host),
    caughtUp(uuid, host),
  ];
  return workOn(uuid, host, steps, [`it is on ${secondary.name} meanwhile`]);
}
