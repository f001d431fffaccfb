import type { Instance } from "#shared/registry/records/instance.ts";
import { assignedHostOf } from "#shared/registry/queries/instances.ts";
import type { RegistryState } from "#shared/registry/state.ts";

/** Returns the port that an instance's `port` parameter asks for, or null if it leaves the choice to its host. */
export function requestedPortOf({ params }: Partial<Pick<Instance, "params">>): number | null {
  const port = Number(params?.["port"] ?? "");
  return Number.isInteger(port) && port > 0 && port <= 65_535 ? port : null;
}

/** Returns the port of its host that an instance needs for itself. A guest on a bridge has its own ports. */
export function fixedPortOf(
  instance: Pick<Instance, "kind" | "nics"> & Partial<Pick<Instance, "params">>,
): number | null {
  const { kind, nics } = instance;
  const sharesHostNetwork =
    kind === "process" ||
    (kind === "container" && nics.every(({ link, network }) => (link ?? network) === null));
  return sharesHostNetwork ? requestedPortOf(instance) : null;
}

/** Returns the hosts on which other instances need a port, and whether some of them already share it. */
export function portUsersOf(
  { instances }: Pick<RegistryState, "instances">,
  { uuid }: Pick<Instance, "uuid">,
  port: number,
) {
  const users = [...instances.values()].filter(
    (one) => one.uuid !== uuid && one.wanted !== "offline" && fixedPortOf(one) === port,
  );
  const running = users.filter((one) => one.wanted === "up").map(assignedHostOf);
  return {
    hosts: new Set(users.flatMap((one) => [assignedHostOf(one), one.migration?.to])),
    isShared: new Set(running).size < running.length,
  };
}
