import type { InstanceSpec } from "#shared/contract/manifest-fields.ts";
import type { Manifest } from "#shared/contract/manifest.ts";
import { namedMountsIn } from "#shared/model/volume-mounts.ts";
import { volumeNamed, volumeSetOf } from "#shared/registry/queries/volumes.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { parseVolumes } from "./volume-spec.ts";
import { hasVolumes } from "#shared/registry/queries/instance-volumes.ts";
import { instanceNamed } from "#shared/registry/queries/instances.ts";
import { clustersNamed, nodesOfCluster } from "#shared/registry/queries/scaling-groups.ts";
import type { Instance } from "#shared/registry/records/instance.ts";

/** A workload of a manifest that mounts named volumes. A task counts as one instance. */
type VolumeUser = Pick<InstanceSpec, "image" | "memory" | "volumes" | "group"> & {
  readonly host?: string;
  readonly size?: number;
};

/** Volumes that must be on one host once a manifest is applied. */
export interface LinkedVolumes {
  /** In lower case. */
  readonly names: ReadonlySet<string>;
  readonly users: readonly VolumeUser[];
  /** The existing instances of those users that are changed in place, and so stay on their hosts. */
  readonly instances: readonly Instance[];
}

/** Divides the volumes that a manifest lists or mounts by their common users, its own and the cluster's. */
export function linkedVolumes(registry: Readonly<RegistryState>, manifest: Manifest): LinkedVolumes[] {
  const { volumes = {}, instances = {}, scaling_groups: groups = {}, tasks = {} } = manifest;
  const byName = new Map<string, LinkedVolumes>();
  const link = (
    names: readonly string[],
    users: readonly VolumeUser[] = [],
    staying: readonly Instance[] = [],
  ): void => {
    const keys = names.map((name) => name.toLowerCase());
    const parts = [...new Set(keys.flatMap((key) => byName.get(key) ?? []))];
    const merged = {
      names: new Set([...parts.flatMap((part) => [...part.names]), ...keys]),
      users: [...parts.flatMap((part) => part.users), ...users],
      instances: [...parts.flatMap((part) => part.instances), ...staying],
    };
    for (const key of merged.names) byName.set(key, merged);
  };
  for (const name of Object.keys(volumes)) link([name]);
  const use = (user: VolumeUser, staying: readonly Instance[] = []): void =>
    link(
      namedMountsIn(parseVolumes(user.volumes)).map(({ volume }) => volume),
      [user],
      staying,
    );
  for (const [name, spec] of Object.entries(instances))
    use(spec, [instanceNamed(registry, name) ?? []].flat());
  for (const [name, spec] of Object.entries(groups)) {
    const nodes = clustersNamed(registry, name).flatMap(({ id }) => nodesOfCluster(registry, id));
    use(spec, nodes.flatMap(({ instance }) => registry.instances.get(instance) ?? []).filter(hasVolumes));
  }
  for (const spec of Object.values(tasks)) use(spec);
  for (const volume of [...byName.keys()].flatMap((name) => volumeNamed(registry, name) ?? []))
    link(volumeSetOf(registry, volume).volumes.flatMap(({ name }) => name ?? []));
  return [...new Set(byName.values())];
}
