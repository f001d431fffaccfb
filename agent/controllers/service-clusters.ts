import type { ClusterView, Controller } from "#agent/ports/controllers.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Membership } from "#agent/ports/membership.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { changedServiceClusters } from "#shared/services/service-cluster-host-changes.ts";

const COMPARE_INTERVAL_MS = 1000;
const RETRY_MS = 5000;
const REFUSED_RETRY_MS = 60_000;

interface Deps {
  readonly registry: Pick<Registry, "submit">;
  readonly membership: Pick<Membership, "view" | "onChange">;
  readonly log: Log;
}

/**
 * Records in the registry which hosts run services of which service cluster. Service status is not recorded, so a
 * stable cluster causes no writes.
 */
export class ServiceClusterController implements Controller {
  readonly #deps: Deps;
  /** Whether hosts' services may have changed since they were last compared with the registry. */
  #isDue = true;
  #comparedVersions = "";
  #isReporting = false;
  #waitsUntilMs = 0;

  constructor(deps: Deps) {
    this.#deps = deps;
    deps.membership.onChange(() => {
      this.#isDue = true;
    });
  }

  run({ state, nowMs }: ClusterView): void {
    if (state.cluster === null || this.#isReporting || nowMs < this.#waitsUntilMs) return;
    const { members, serviceClusters } = state.topicVersions;
    const compared = `${members} ${serviceClusters}`;
    if (!this.#isDue && compared === this.#comparedVersions) return;
    this.#isDue = false;
    this.#comparedVersions = compared;
    this.#waitsUntilMs = nowMs + COMPARE_INTERVAL_MS;
    const clusters = changedServiceClusters(state, this.#deps.membership);
    if (clusters.length > 0) void this.#report(clusters, nowMs);
  }

  /** Commits changed service clusters. Never rejects: a later run picks up what did not fit or failed to commit. */
  async #report(clusters: ReturnType<typeof changedServiceClusters>, nowMs: number): Promise<void> {
    const { registry, log } = this.#deps;
    this.#isReporting = true;
    try {
      const { result } = await registry.submit({ type: "servicecluster.report", clusters }, { by: "agent" });
      // Back off longer, because refused commands also take up log entries.
      if (!result.ok) this.#waitsUntilMs = nowMs + REFUSED_RETRY_MS;
    } catch (error) {
      log.warn({ err: error }, "failed to register service clusters");
      this.#waitsUntilMs = nowMs + RETRY_MS;
    }
    this.#isReporting = false;
    this.#isDue = true;
  }

  reset(): void {
    this.#isDue = true;
    this.#waitsUntilMs = 0;
  }
}
