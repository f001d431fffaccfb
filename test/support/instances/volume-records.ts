import type { NewInstance } from "#shared/instances/operation-plans.ts";
import { volumeNamed } from "#shared/registry/queries/volumes.ts";
import type { RegistryLog } from "#test/support/registry-log.ts";
import { makeInstanceSpec } from "./instance-builders.ts";

/** A replica's host and state. A `new` one has never been complete. */
export type ReplicaSpec = readonly [host: string, state: "new" | "behind" | "mirrored"];

interface VolumeSpec {
  readonly host?: string;
  readonly replicas?: 1 | 2;
  readonly replica?: ReplicaSpec;
}

/** Adds a named volume of 1 GiB with the ID `v-NAME`, by default on host 1. */
export function addVolume(log: RegistryLog, name: string, spec: VolumeSpec = {}): void {
  const [id, { host = "peer-1", replicas = 2, replica }] = [`v-${name}`, spec];
  log.must({ type: "volume.create", id, name, size: 1024, grows: false, replicas, host });
  makeVolume(log, id, replica);
}

/** Submits what a volume's owner does once it has the file system. */
export function makeVolume(log: RegistryLog, id: string, replica?: ReplicaSpec): void {
  const { host = "" } = log.state.volumes.get(id) ?? {};
  const seen = () => ({ id, host, epoch: log.state.volumes.get(id)?.replica?.epoch ?? 0 });
  log.must({ type: "volume.made", id, host });
  if (replica === undefined) return;
  const [to, state] = replica;
  log.must({ type: "volume.mirror", ...seen(), to });
  if (state !== "new") log.must({ type: "volume.caught_up", ...seen(), state: "mirrored" });
  if (state === "behind") log.must({ type: "volume.behind", ...seen() });
}

/** Adds the container `appN`, with the UUID `i-N`, on the host of the volumes that it mounts. */
export function addUser(
  log: RegistryLog,
  n: number,
  names: readonly string[],
  more: Partial<NewInstance> = {},
): void {
  const mounts = Object.fromEntries(names.map((volume) => [`/${volume}`, { volume }]));
  const spec = makeInstanceSpec(n, {
    name: `app${n}`,
    kind: "container",
    ...(names.length > 0 && { mounts }),
    ...more,
  });
  const host = volumeNamed(log.state, names[0] ?? "")?.host ?? "peer-1";
  log.must({ type: "instance.create", ...spec, nics: [], host });
  log.must({ type: "instance.made", uuid: spec.uuid });
}
