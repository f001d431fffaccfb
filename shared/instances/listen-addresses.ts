import { containerPortsOf } from "#shared/model/container-network.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { requestedPortOf, usesHostPorts } from "./fixed-ports.ts";

export interface Listening {
  /** The address for the instance's `PORT`. A program gets it as `INSTANCE_ADDRESS`. */
  readonly listenAddress: string;
  /** The address of the ports that muster chooses for it. Null means all of the host's. */
  readonly privateAddress: string | null;
}

/** A port that muster chooses is at `own`, the host's cluster address. One that the user has fixed is published. */
export function listeningOf(instance: Instance, own: string): Listening {
  const isIpv6 = own.includes(":");
  // QEMU forwards a VM's `guest_port` only over IPv4.
  const canBind = instance.kind === "vm" ? !isIpv6 : usesHostPorts(instance);
  const privateAddress = canBind ? own : null;
  const chosen = requestedPortOf(instance) === null ? privateAddress : null;
  return { listenAddress: chosen ?? (isIpv6 ? "::" : "0.0.0.0"), privateAddress };
}

/** Whether a program or container may have a port that only its host's cluster address leads to. */
export function bindsClusterAddress(instance: Instance): boolean {
  const hasChosenPort = requestedPortOf(instance) === null || containerPortsOf(instance).length > 1;
  return hasChosenPort && usesHostPorts(instance);
}
