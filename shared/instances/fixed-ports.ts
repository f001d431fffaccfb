import { ADDRESS_PORTS } from "#shared/registry/records/address.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { assignedHostOf } from "#shared/registry/queries/instances.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { defineIndex } from "#shared/lib/indexed-map.ts";

/** Returns the port that an instance's `port` parameter asks for, or null if it leaves the choice to its host. */
export function requestedPortOf({ params }: Partial<Pick<Instance, "params">>): number | null {
  const port = Number(params?.["port"] ?? "");
  return Number.isInteger(port) && port > 0 && port <= 65_535 ? port : null;
}

interface Networking extends Pick<Instance, "kind"> {
  readonly nics: readonly Pick<Instance["nics"][number], "link" | "network">[];
}

/** Whether an instance's ports are its host's. A VM, and a container on a bridge, have their own. */
export function usesHostPorts({ kind, nics }: Networking): boolean {
  return (
    kind === "process" ||
    (kind === "container" && nics.every(({ link, network }) => (link ?? network) === null))
  );
}

/** Returns the port of its host that an instance needs for itself. */
export function fixedPortOf(instance: Networking & Partial<Pick<Instance, "params">>): number | null {
  return usesHostPorts(instance) ? requestedPortOf(instance) : null;
}

type State = Pick<RegistryState, "instances">;

/** The instances that need a fixed port, under `PORT` and under `PORT HOST`. */
const byPort = defineIndex((one: Instance) => {
  const port = one.wanted === "offline" ? null : fixedPortOf(one);
  return port === null
    ? []
    : [String(port), `${port} ${assignedHostOf(one)}`, one.migration && `${port} ${one.migration.to}`];
});

/** Whether another instance needs this port of a host. */
export function isPortInUse(
  { instances }: State,
  { uuid }: Pick<Instance, "uuid">,
  peer: string,
  port: number,
): boolean {
  return byPort(instances)
    .get(`${port} ${peer}`)
    .values()
    .some((one) => one.uuid !== uuid);
}

/** Whether some running instances already share this port on one host. */
export function isPortShared({ instances }: State, port: number): boolean {
  const hosts = [...byPort(instances).get(String(port))]
    .filter((one) => one.wanted === "up")
    .map(assignedHostOf);
  return new Set(hosts).size < hosts.length;
}

/** The ports that hosts choose for instances. They lie outside Linux's ephemeral range. */
export const INSTANCE_PORTS = { first: 15_000, last: 19_999 };

/** The ports that muster chooses for applications: those of instances, and those of addresses. */
export const APPLICATION_RANGES = [
  INSTANCE_PORTS,
  { first: ADDRESS_PORTS.first, last: ADDRESS_PORTS.first + ADDRESS_PORTS.count - 1 },
];
