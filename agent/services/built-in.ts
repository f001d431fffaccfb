import type { Clock } from "#agent/ports/clock.ts";
import type { EngineReports } from "#agent/ports/database-engines.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { fail, pass, sharedQuery, type Check } from "#agent/services/checks/check-interface.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { SOFTWARE_VERSION } from "#shared/lib/version-constants.ts";
import { appliedConfiguration } from "#shared/registry/queries/database-config.ts";
import type { DeclaredEngine } from "#shared/registry/records/member.ts";
import type { MonitoredService } from "./service-monitor.ts";

const AGENT_SERVICE = "muster-agent";

const CHECK_DEFAULTS = { disabled: false, intervalMs: 10_000, timeoutMs: null, fall: 2, rise: 2 };

interface Deps {
  readonly registry: Pick<Registry, "state" | "status">;
  readonly engines: EngineReports;
  readonly clock: Clock;
  readonly self: MemberId;
}

export interface BuiltInService {
  readonly subject: MonitoredService;
  readonly check: Check;
}

/** Returns the service of the agent itself, which is grouped by cluster name. */
export function agentService({ registry }: Deps): BuiltInService {
  return {
    subject: {
      ...CHECK_DEFAULTS,
      name: AGENT_SERVICE,
      binary: AGENT_SERVICE,
      cluster: () => registry.state.cluster?.name ?? null,
    },
    check: async ({ begin }) => {
      begin();
      const { halted } = registry.status();
      return halted === null ? { ...pass(SOFTWARE_VERSION), isStable: true } : fail(halted);
    },
  };
}

/** Returns a factory for the services of this host's databases, which are grouped by replica set. */
export function databaseServices(deps: Deps): (database: DeclaredEngine) => BuiltInService {
  const statuses = sharedQuery(deps.clock, () => deps.engines.of(deps.self));
  return ({ uuid, name, engine }) => ({
    subject: { ...CHECK_DEFAULTS, name, binary: engine, cluster: () => replicaSetOf(deps.registry, uuid) },
    check: async ({ begin }) => {
      begin();
      const status = (await statuses()).find((one) => one.uuid === uuid);
      if (status === undefined || status.report === null)
        return fail(status?.error ?? "the database does not respond");
      if (status.error !== null) return { state: "warning", output: status.error };
      return { ...pass(`${engine} ${status.report.version}`), isStable: true };
    },
  });
}

function replicaSetOf({ state }: Pick<Registry, "state">, uuid: string): string | null {
  const sets = appliedConfiguration(state)?.replicaSets ?? [];
  return sets.find(({ nodes }) => nodes.some((node) => node.uuid === uuid))?.uuid ?? null;
}
