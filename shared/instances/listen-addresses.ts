import { containerPortsOf } from "#shared/model/container-network.ts";
import { hasPrivatePorts } from "#shared/registry/queries/private-ports.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { requestedPortOf, usesHostPorts } from "./fixed-ports.ts";

export interface Listening {
  /** The address for the instance's `PORT`, which it gets as `INSTANCE_ADDRESS`. */
  readonly listenAddress: string;
  /** The address of the ports that muster chooses for it. Null means all of the host's. */
  readonly privateAddress: string | null;
}

/** A port that muster chooses is at the host's cluster address. One that the user has fixed is published. */
export function listeningOf(state: Readonly<RegistryState>, instance: Instance): Listening {
  const own = state.members.get(instance.host ?? "")?.addr ?? null;
  const privateAddress = usesHostPorts(instance) && hasPrivatePorts(state, instance) ? own : null;
  const all = own?.includes(":") ? "::" : "0.0.0.0";
  return {
    listenAddress: (requestedPortOf(instance) === null ? privateAddress : null) ?? all,
    privateAddress,
  };
}

/** Whether an instance may have a port that only its host's cluster address leads to. */
export function bindsClusterAddress(state: Readonly<RegistryState>, instance: Instance): boolean {
  const hasChosenPort = requestedPortOf(instance) === null || containerPortsOf(instance).length > 1;
  return hasChosenPort && listeningOf(state, instance).privateAddress !== null;
}
