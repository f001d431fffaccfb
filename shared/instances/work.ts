import type { StepWish } from "#shared/jobs/wish.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { Command, CommandOf } from "#shared/registry/commands.ts";
import { inVolumesOf } from "#shared/registry/queries/disks.ts";
import { hasOwnDisks, hostLoads, isIrreplaceable } from "#shared/registry/queries/instances.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { ROLLBACK_SINCE } from "#shared/registry/records/job.ts";
import type { Member } from "#shared/registry/records/member.ts";
import { allocate, type Allocation, type Guest, type NoRoom, type Wishes } from "./allocation.ts";
import { withAddresses, withMacs, type WantedNic } from "./cards.ts";
import { movedTo } from "./moves.ts";
import { verifying } from "./os-definitions.ts";
import { heardFrom, type Scene } from "./scene.ts";
import {
  answers,
  caughtUp,
  commands,
  failing,
  homeless,
  hostOf,
  madeBy,
  MAKE_MS_MAX,
  noRoom,
  onHost,
  settle,
  START_MS_MAX,
  unreachable,
  workOn,
  type InstanceWork,
} from "./steps.ts";

// Plans every instance operation. All dialects use these plans and add their own operation names and parameters.

/** A request for a new instance, with all UUIDs already generated. */
export type NewInstance = Omit<
  CommandOf<"instance.create">,
  "type" | "host" | "memory_room" | "secondary" | "nics" | "disks"
> & { readonly nics: readonly WantedNic[]; readonly disks: Instance["disks"] };

/** Names of the host tasks that export an instance, import an export's disks, and recreate lost disks. */
export const EXPORT = "instances.export";
export const IMPORT = "instances.import";
export const REMAKE = "instances.remake";

/** Default time that an instance gets to stop gracefully. */
const GRACE_S = 120;

export function createInstance(scene: Scene, wish: NewInstance, wishes: Wishes = {}): InstanceWork {
  const [work] = createInstances(scene, [wish], wishes);
  return work as InstanceWork;
}

/** Plans creating several instances, counting the earlier ones as already placed. */
export function createInstances(
  scene: Scene,
  wanted: readonly NewInstance[],
  wishes: Wishes = {},
): readonly InstanceWork[] {
  return creationsOf(scene, wanted, wishes).map((found, i) => {
    const { uuid, name } = wanted[i] as NewInstance;
    if (found.host === null) return noRoom(name, found);
    const { host, create, log } = found;
    const copied = create.secondary === undefined ? [] : [caughtUp(uuid, host)];
    return workOn(
      uuid,
      host,
      [commands(create), settle(uuid, host, MAKE_MS_MAX), madeBy(uuid), ...copied],
      log,
    );
  });
}

/** A new instance's create command and chosen host. */
interface Creation extends Pick<Allocation, "host" | "log"> {
  readonly create: CommandOf<"instance.create">;
}

export function creationsOf(
  scene: Scene,
  wanted: readonly NewInstance[],
  wishes: Wishes,
): readonly (Creation | NoRoom)[] {
  const cards: WantedNic[] = [];
  const full = new Map<number, string>();
  const guests = wanted.map((wish, i): Guest => {
    const { disk_template: diskTemplate, nics: asked, ...same } = wish;
    const nics = withAddresses(scene.registry, asked, cards);
    if (typeof nics === "string") full.set(i, nics);
    else cards.push(...nics);
    return {
      ...same,
      diskTemplate,
      nics: withMacs(scene.registry, typeof nics === "string" ? asked : nics),
    };
  });
  return allocate(scene, guests, wishes).map((found, i) => {
    const reason = full.get(i);
    if (reason !== undefined) return { host: null, reasons: [reason] };
    if (found.host === null) return found;
    const { host, secondary, memoryRoom, log } = found;
    const { nics } = guests[i] as Guest;
    const place = {
      host: host.peer,
      memory_room: memoryRoom,
      ...(secondary && { secondary: secondary.peer }),
    };
    const wish = wanted[i] as NewInstance;
    return { host, log, create: { type: "instance.create", ...wish, nics: [...nics], ...place } };
  });
}

/** Plans starting an instance. One that is already running is unaffected. */
export function startInstance(scene: Scene, instance: Instance): InstanceWork {
  return orderTo(scene, instance, { type: "instance.start", uuid: instance.uuid }, START_MS_MAX);
}

/**
 * Plans a stop, even on an unresponsive host, where the instance stays down after recovery. `offline` forbids starts
 * until the next plain stop.
 */
export function stopInstance(
  scene: Scene,
  instance: Instance,
  { graceS = GRACE_S, offline = false }: { readonly graceS?: number; readonly offline?: boolean } = {},
): InstanceWork {
  const { uuid } = instance;
  const stop: Command = { type: "instance.stop", uuid, grace_s: graceS, ...(offline && { offline }) };
  const host = hostOf(scene, instance);
  if (host === null || !answers(scene, host))
    return workOn(uuid, host, [commands(stop)], host === null ? [] : [`${host.name} does not answer`]);
  return orderTo(scene, instance, stop, START_MS_MAX + graceS * 1000);
}

/** Plans a restart. With a `graceS` of 0, the instance is killed immediately. */
export function restartInstance(scene: Scene, instance: Instance, graceS = GRACE_S): InstanceWork {
  const restart: Command = { type: "instance.restart", uuid: instance.uuid, grace_s: graceS };
  return orderTo(scene, instance, restart, START_MS_MAX + graceS * 1000);
}

/** Installs the system on the first disk again, and keeps the other disks. The instance has to be down. */
export function reinstallInstance(
  scene: Scene,
  instance: Instance,
  changes: Pick<CommandOf<"instance.reinstall">, "system" | "params"> = {},
): InstanceWork {
  const { uuid } = instance;
  const keep = scene.registry.level >= 4 && ({ keep_data: true } as const);
  const work = orderTo(
    scene,
    instance,
    { type: "instance.reinstall", uuid, ...changes, ...keep },
    MAKE_MS_MAX,
  );
  return { ...work, steps: [...verifying(scene, instance, changes), ...work.steps, madeBy(uuid)] };
}

/** Plans a rename. The instance must be stopped. */
export function renameInstance(scene: Scene, instance: Instance, name: string): InstanceWork {
  const { uuid } = instance;
  return workOn(uuid, hostOf(scene, instance), [commands({ type: "instance.rename", uuid, name })]);
}

/** Plans replacing the given instance fields, even if its host is unresponsive. */
export function changeInstance(
  scene: Scene,
  instance: Instance,
  changes: Omit<CommandOf<"instance.change">, "type" | "uuid" | "nics"> & {
    readonly nics?: readonly WantedNic[];
  },
): InstanceWork {
  const { uuid } = instance;
  const { nics, ...others } = changes;
  const cards = nics === undefined ? {} : { nics: withMacs(scene.registry, nics) };
  const change: Command = { type: "instance.change", uuid, ...others, ...cards };
  const host = hostOf(scene, instance);
  const more = inVolumesOf({ ...instance, disks: changes.disks ?? instance.disks }) - inVolumesOf(instance);
  if (host !== null && more > 0) {
    // Check capacity first: a disk cannot shrink again, and the VM would not start without its full size.
    const taken = hostLoads(scene.registry).get(host.peer)?.volumes ?? 0;
    const free = Math.max(0, (heardFrom(scene, host.peer)?.instances?.volumes ?? 0) - taken);
    if (!answers(scene, host)) return unreachable(host);
    const reason = `the volume group of ${host.name} has ${free} MiB left`;
    if (more > free)
      return failing({
        kind: "change_refused",
        facts: { what: `give ${instance.name} ${more} MiB more`, reason },
      });
  }
  if (host === null || !answers(scene, host)) return workOn(uuid, host, [commands(change)]);
  return orderTo(scene, instance, change, MAKE_MS_MAX);
}

/** Plans growing the disk at `index` to `size` MiB. */
export function growDisk(scene: Scene, instance: Instance, place: number, size: number): InstanceWork {
  const disks = instance.disks.map((disk, i) => (i === place ? { ...disk, size } : disk));
  if (place < disks.length) return changeInstance(scene, instance, { disks });
  return failing({ kind: "not_found", facts: { what: `disk ${place} of ${instance.name}` } });
}

/** Plans an export to a host, replacing any earlier one of that name. A running instance is stopped meanwhile. */
export function exportInstance(scene: Scene, instance: Instance, to: Member): InstanceWork {
  const { uuid } = instance;
  const host = hostOf(scene, instance);
  if (host === null) return homeless(instance);
  const silent = [host, to].find((one) => !answers(scene, one));
  if (silent !== undefined) return unreachable(silent);
  return workOn(uuid, host, [onHost(EXPORT, to, { uuid, from: host.peer }, MAKE_MS_MAX)]);
}

/** Plans creating an instance from an export's disks. */
export function importInstance(
  scene: Scene,
  wish: NewInstance,
  from: { readonly peer: MemberId; readonly name: string },
  wishes: Wishes = {},
): InstanceWork {
  const isUp = wish.wanted === "up";
  const work = createInstance(scene, { ...wish, wanted: isUp ? "down" : wish.wanted }, wishes);
  const { host, steps } = work;
  if (host === null) return work;
  const { uuid } = wish;
  const fetch = onHost(IMPORT, host, { uuid, export: from.name, from: from.peer }, MAKE_MS_MAX);
  const start = [commands({ type: "instance.start", uuid }), settle(uuid, host, START_MS_MAX)];
  // The instance has not run before its disks arrive, so deleting it loses nothing.
  const rollback: StepWish[] =
    scene.registry.level < ROLLBACK_SINCE
      ? []
      : [
          { do: "commands", commands: [{ type: "instance.delete", uuid }], only: "rollback" },
          {
            do: "until",
            conditions: [{ topic: "instances", id: uuid, is: { gone: true } }],
            timeout_ms: START_MS_MAX,
            lenient: true,
            only: "rollback",
          },
        ];
  return { ...work, steps: [...steps, fetch, ...rollback, ...(isUp ? start : [])] };
}

/**
 * Plans recreating a stopped instance's lost disks as empty ones: all, or the indexes in `places`. It moves to another
 * requested host only if all its disks, or their host, are lost.
 */
export function remakeDisks(
  scene: Scene,
  instance: Instance,
  { places, ...wishes }: Wishes & { readonly places?: readonly number[] } = {},
): InstanceWork {
  const { uuid, name, wanted, disks } = instance;
  const host = hostOf(scene, instance);
  if (wanted === "up") {
    const what = "recreate disks";
    return failing({ kind: "instance_marked", facts: { instance: name, wanted, what } });
  }
  if (hasOwnDisks(instance) && !isIrreplaceable(instance)) {
    const reason = "its replica has all of them; move it there (muster instances move)";
    return failing({ kind: "change_refused", facts: { what: `make the disks of ${name} anew`, reason } });
  }
  if (host !== null && wishes.among?.has(host.peer) !== false) {
    if (!answers(scene, host)) return unreachable(host);
    const only = places?.flatMap((place) => disks[place]?.uuid ?? []) ?? null;
    return workOn(uuid, host, [onHost(REMAKE, host, { uuid, disks: only }, MAKE_MS_MAX)]);
  }
  const told = host === null ? undefined : heardFrom(scene, host.peer);
  const report = told?.instances?.instances.find((one) => one.uuid === uuid);
  if (host !== null && answers(scene, host) && (report?.lost?.length ?? 0) < disks.length) {
    const reason = `its disks are on ${host.name}, which answers`;
    return failing({ kind: "change_refused", facts: { what: `make the disks of ${name} anew`, reason } });
  }
  const without = new Set(host === null ? [] : [host.peer]);
  const [place] = allocate(scene, [instance], { without, ignorePolicy: true, isEmptied: true, ...wishes });
  if (place === undefined || place.host === null) return noRoom(name, place ?? { host: null, reasons: [] });
  const steps = [
    commands({ type: "instance.reinstall", uuid }),
    ...movedTo(instance, place.host),
    madeBy(uuid),
  ];
  return workOn(uuid, place.host, steps, place.log);
}

/** Plans stopping an instance and deleting its disks. `force` allows an unresponsive host, whose files then remain. */
export function deleteInstance(
  scene: Scene,
  instance: Instance,
  { graceS = GRACE_S, force = false }: { readonly graceS?: number; readonly force?: boolean } = {},
): InstanceWork {
  const { uuid } = instance;
  const host = hostOf(scene, instance);
  const secondary = scene.registry.members.get(instance.replica?.host ?? "");
  const unmirrored =
    secondary === undefined || !answers(scene, secondary)
      ? []
      : [commands({ type: "instance.mirror", uuid, to: null }), settle(uuid, secondary, START_MS_MAX)];
  if (host !== null && !answers(scene, host)) {
    if (!force) return unreachable(host);
    return workOn(uuid, host, [...unmirrored, commands({ type: "instance.delete", uuid, force })]);
  }
  const gone: StepWish = {
    do: "until",
    conditions: [{ topic: "instances", id: uuid, is: { gone: true } }],
    timeout_ms: START_MS_MAX + graceS * 1000,
  };
  const stop: Command = { type: "instance.stop", uuid, grace_s: graceS };
  return workOn(uuid, host, [...unmirrored, commands(stop, { type: "instance.delete", uuid }), gone]);
}

/** Plans a command followed by a wait for the instance's host to apply it. */
function orderTo(scene: Scene, instance: Instance, command: Command, timeoutMs: number): InstanceWork {
  const { uuid } = instance;
  const host = hostOf(scene, instance);
  if (host === null) return homeless(instance);
  if (!answers(scene, host)) return unreachable(host);
  return workOn(uuid, host, [commands(command), settle(uuid, host, timeoutMs)]);
}
