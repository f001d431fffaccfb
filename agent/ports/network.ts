import type { TunnelProbe } from "#shared/issues/doctor-checks.ts";
import type { IssueObservation } from "#shared/issues/issue-tracking.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { FurtherPorts } from "#shared/model/instance-reports.ts";
import type { Permit } from "#shared/model/network-plan.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { ContainerNetwork } from "./privileged.ts";

/** What instances need of the workloads' network. */
export interface InstanceNetwork {
  /** The subnet of this host's containers. Null before the host is a member. */
  readonly subnet: string | null;
  /** Gives a container its address. Resolves once its rules are in force, and rejects if they cannot be. */
  attach(
    instance: Instance,
    ports: { readonly port: number; readonly furtherPorts?: FurtherPorts },
  ): Promise<ContainerNetwork>;
  /** Resolves once any other instance of this host may reach what it names. */
  admit(instance: Instance): Promise<void>;
  /** Lets a VM's QEMU connect to a private port of a host, until the result is disposed of. Open connections stay. */
  permit(permit: Permit): Promise<Disposable>;
  /** Resolves once the rules follow the registry as it is now, or have failed. */
  catchUp(): Promise<void>;
  /** Opens a private port to everyone, for a listener that authenticates its clients. */
  expose(port: number): Disposable;
}

export interface NetworkHealth {
  readonly issues: readonly IssueObservation[];
  /** Tests the tunnel to a host. Null if there is none. */
  probe(peer: MemberId): Promise<TunnelProbe | null>;
}
