import type { ClosedPort } from "#shared/model/unavailable-database-port.ts";
import type { PortReport } from "#shared/databases/proxy/control-messages.ts";

/** The ports of replica sets on this host. */
export interface LocalPorts {
  readonly ports: readonly PortReport[];
  readonly closed: readonly ClosedPort[];
  /** Subscribes to changes in the set of closed ports. */
  onChange(listener: () => void): Disposable;
}
