import { hasOwnNetwork } from "#shared/model/container-network.ts";
import type { InstanceReport } from "#shared/model/instance-reports.ts";
import { ALL_START_DEFAULTS, type StartDefault } from "#shared/model/start-defaults.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { listeningOf } from "./listen-addresses.ts";

type Process = Pick<InstanceReport, "missingDefaults">;

/** Whether a default makes a difference to an instance, on the host with the cluster address `own`. */
const MATTERS: Readonly<Record<StartDefault, (instance: Instance, own: string) => boolean>> = {
  private_ports: (instance, own) =>
    listeningOf(instance, own).listenAddress === own &&
    (instance.kind !== "vm" || instance.params["guest_port"] !== undefined),
  memory_limit: () => true,
  // A container has always had its own, and QEMU uses none.
  private_ipc: ({ kind }) => kind === "process",
  private_network: hasOwnNetwork,
};

/** Whether a process was started without a default. No release has started `uses` or a list of ports on all addresses. */
export function startedWithout(name: StartDefault, instance: Instance, process: Process): boolean {
  const hasAlwaysHad =
    name === "private_ports" && (Array.isArray(instance.container_port) || instance.uses !== undefined);
  return process.missingDefaults?.includes(name) === true && !hasAlwaysHad;
}

/** Returns the defaults that a restart would bring to an instance's process. */
export function pendingDefaultsOf(instance: Instance, process: Process, own: string): StartDefault[] {
  return ALL_START_DEFAULTS.filter(
    (name) => startedWithout(name, instance, process) && MATTERS[name](instance, own),
  );
}
