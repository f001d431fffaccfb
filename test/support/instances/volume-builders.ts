import type { CommandOf } from "#shared/registry/command-catalog.ts";
import { makeInstanceSpec } from "./instance-builders.ts";

/** Builds the command for a named volume with two copies, whose ID is its name. */
export function createVolume(
  name: string,
  more: Partial<CommandOf<"volume.create">> = {},
): CommandOf<"volume.create"> {
  return {
    type: "volume.create",
    id: name,
    name,
    size: 64,
    grows: false,
    replicas: 2,
    host: "peer-1",
    ...more,
  };
}

/** Builds the command for the container `i-N`, which mounts the `named` volumes, and has `own` ones of 64 MiB. */
export function createVolumeUser(
  n: number,
  {
    named = [],
    own = [],
    host = "peer-1",
  }: { named?: readonly string[]; own?: readonly string[]; host?: string },
): CommandOf<"instance.create"> {
  const spec = makeInstanceSpec(n, {
    kind: "container",
    nics: [],
    host_network: true,
    disk_template: own.length > 0 ? "file" : "diskless",
    disks: own.map((uuid) => ({ uuid, name: null, size: 64, mount: `/${uuid}` })),
  });
  const mounts = Object.fromEntries(named.map((volume) => [`/${volume}`, { volume }]));
  return { ...spec, type: "instance.create", mounts, host } as CommandOf<"instance.create">;
}
