import type { ServiceReport } from "#shared/model/service-reports.ts";
import type { Verdict } from "#shared/services/health-state-machine.ts";

/** The monitored services on this host. */
export interface LocalServices {
  /** Returns the status of all services, as published to other hosts. */
  reports(): readonly ServiceReport[];
  onChange(listener: () => void): Disposable;
  /**
   * Registers a service persistently, replacing any of the same name. `definition` has the configuration file's format.
   * Rejects with `bad_request`, `limit_reached`, or `change_refused` if the configuration defines the name.
   */
  register(name: string, definition: Readonly<Record<string, unknown>>): Promise<ServiceReport>;
  /** Removes a registered service. Rejects with `not_found` if it is unknown. */
  deregister(name: string): Promise<void>;
  /** Records a service's self-reported status. Throws `not_found`, or `change_refused` if it has no heartbeat check. */
  heartbeat(name: string, verdict: Verdict): ServiceReport;
}
