import type { Clock } from "#agent/ports/clock.ts";
import type { EngineReports } from "#agent/ports/engines.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { fail, pass, type Check } from "#agent/services/checks/check.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { SOFTWARE_VERSION } from "#shared/lib/version.ts";
import type { EngineStatus } from "#shared/model/engines.ts";
import { appliedConfiguration } from "#shared/registry/queries/configuration.ts";
import type { DeclaredEngine } from "#shared/registry/records/member.ts";
import type { Subject } from "./watched.ts";

/** The agent's own service name. */
const AGENT = "muster-agent";

const ALWAYS = { disabled: false, intervalMs: 10_000, timeoutMs: null, fall: 2, rise: 2 };

interface Deps {
  readonly registry: Pick<Registry, "state" | "status">;
  readonly engines: EngineReports;
  readonly clock: Clock;
  readonly self: MemberId;
}

export interface WatchedSubject {
  readonly subject: Subject;
  readonly check: Check;
}

/**
 * Returns the implicit services: the agent, grouped under the cluster's name, and each database, grouped by replica
 * set.
 */
export function ownServices(deps: Deps, engines: readonly DeclaredEngine[]): WatchedSubject[] {
  const { registry } = deps;
  const agent: WatchedSubject = {
    subject: {
      ...ALWAYS,
      name: AGENT,
      binary: AGENT,
      cluster: () => registry.state.cluster?.name ?? null,
    },
    check: async ({ begin }) => {
      begin();
      const { halted } = registry.status();
      return halted === null ? pass(SOFTWARE_VERSION) : fail(halted);
    },
  };
  const statuses = new SharedStatuses(deps);
  const databases = engines.map(({ uuid, name, engine }): WatchedSubject => ({
    subject: { ...ALWAYS, name, binary: engine, cluster: () => replicaSetOf(registry, uuid) },
    check: async ({ begin }) => {
      begin();
      const status = (await statuses.now()).find((one) => one.uuid === uuid);
      if (status === undefined || status.report === null) return fail(status?.error ?? "does not answer");
      if (status.error !== null) return { state: "warning", output: status.error };
      return pass(`${engine} ${status.report.version}`);
    },
  }));
  return [agent, ...databases];
}

function replicaSetOf({ state }: Pick<Registry, "state">, uuid: string): string | null {
  const sets = appliedConfiguration(state)?.replicaSets ?? [];
  return sets.find(({ nodes }) => nodes.some((node) => node.uuid === uuid))?.uuid ?? null;
}

/** Lets concurrent checks share one status query of all databases. */
class SharedStatuses {
  readonly #deps: Deps;
  #last: { readonly atMs: number; readonly statuses: Promise<readonly EngineStatus[]> } | null = null;

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  now(): Promise<readonly EngineStatus[]> {
    const { clock, engines, self } = this.#deps;
    const atMs = clock.monotonicMs();
    if (this.#last === null || atMs - this.#last.atMs > SHARED_MS)
      this.#last = { atMs, statuses: engines.of(self) };
    return this.#last.statuses;
  }
}

const SHARED_MS = 500;
