import type { InstanceExport } from "#shared/model/instances.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { Member } from "#shared/registry/records/member.ts";
import { heardFrom, type Scene } from "./scene.ts";

/** What others are told of a copy of an instance. */
export function exportOf(instance: Instance): InstanceExport {
  const { name, system, kind, diskTemplate, memory, vcpus, spindles, disks, nics } = instance;
  const sizes = disks.map(({ size }) => size);
  const networks = nics.map(({ network }) => network);
  const format = instance.diskFormat && { diskFormat: instance.diskFormat };
  return { name, system, kind, diskTemplate, ...format, memory, vcpus, spindles, disks: sizes, networks };
}

/** The copies that a host keeps, while it answers. */
export function exportsOn(scene: Scene, { peer }: Member): readonly InstanceExport[] {
  return heardFrom(scene, peer)?.instances?.exports ?? [];
}

/** Who keeps a copy by that name; letter case makes no difference. */
export function findExport(
  scene: Scene,
  name: string,
  hosts: Iterable<Member> = scene.registry.members.values(),
): { readonly host: Member; readonly found: InstanceExport } | null {
  const wanted = name.toLowerCase();
  for (const host of hosts) {
    const found = exportsOn(scene, host).find((one) => one.name.toLowerCase() === wanted);
    if (found !== undefined) return { host, found };
  }
  return null;
}
