import type { ClosedPort } from "#shared/model/unavailable-database-port.ts";
import type { PortReport } from "#shared/databases/proxy/control-messages.ts";

/** The ports on which this host's proxy serves replica sets. */
export interface LocalPorts {
  readonly ports: readonly PortReport[];
  readonly closed: readonly ClosedPort[];
  /** Subscribes to changes in which replica set ports are closed on this host. */
  onChange(listener: () => void): Disposable;
}
