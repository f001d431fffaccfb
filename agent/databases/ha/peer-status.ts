import type { Clock } from "#agent/ports/clock.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { currentGenerationReport } from "#shared/databases/ha/data-position.ts";
import { nodeDisplayName } from "#shared/databases/node-display-name.ts";
import { rank, whyExcluded, whyIneligible } from "#shared/databases/ha/promotion-candidates.ts";
import { RETRY_MS } from "#shared/databases/ha/timing.ts";
import { appliedSetReplicas } from "#shared/databases/ha/set-replicas.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { EngineRelease, EngineReport, EngineStatus } from "#shared/model/engine-status.ts";
import { appliedConfiguration, indexOfVersion } from "#shared/registry/queries/database-config.ts";
import { detectedNode } from "#shared/registry/queries/database-nodes.ts";
import type { MeshEngineReports } from "#agent/databases/status-rpc.ts";
import type { SetReplica } from "#shared/databases/ha/replica-set-view.ts";
import { findUnrelatedReplicas } from "./unrelated-replicas.ts";

export const DUPLICATE_UUID_HINT =
  "if the data directory was copied, empty the duplicate and configure a different `uuid` for it";

interface Deps {
  readonly registry: Pick<Registry, "state">;
  readonly reports: Pick<MeshEngineReports, "of">;
  readonly self: MemberId;
}

/** Queries the status of databases on other hosts. */
export class PeerDatabases {
  readonly #deps: Deps;

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  async describeDivergence(uuid: string): Promise<string | null> {
    const { registry, reports } = this.#deps;
    const applied = appliedConfiguration(registry.state);
    const set = applied === null ? undefined : indexOfVersion(applied).setOfNode.get(uuid);
    const nodes = set && (await findUnrelatedReplicas(registry.state, set, reports));
    if (!nodes) return null;
    const [one, other] = nodes.map((node) => applied && nodeDisplayName(applied, set, node));
    return `${one} and ${other} have different data; remove one of them from the replica set, or stop it and empty its data directory`;
  }

  describeOtherOwner(uuid: string): string | null {
    const { registry, self } = this.#deps;
    const found = detectedNode(registry.state, uuid);
    if (found === undefined || found.peer === self) return null;
    return `${found.hostname} has a database with the same uuid; ${DUPLICATE_UUID_HINT}; if that host is permanently lost, remove it from the cluster`;
  }

  /** Returns a node's report from its host's agent, or null if there is no response. */
  async reportOf(uuid: string): Promise<EngineReport | null> {
    const { state } = this.#deps.registry;
    const applied = appliedConfiguration(state);
    const set = applied === null ? undefined : indexOfVersion(applied).setOfNode.get(uuid);
    const report = (await this.statusOf(uuid))?.report ?? null;
    return currentGenerationReport(set && state.masters.get(set.uuid), report);
  }

  async statusOf(uuid: string): Promise<EngineStatus | null> {
    const { registry, reports } = this.#deps;
    const peer = detectedNode(registry.state, uuid)?.peer;
    if (peer === undefined) return null;
    const engines = await reports.of(peer, uuid).catch(() => []);
    return engines.find((one) => one.uuid === uuid) ?? null;
  }
}

interface Handover {
  readonly replicaset: string;
  readonly primary: { readonly node: string; readonly report: EngineReport };
  /** The replicas to consider. Defaults to all that the operator's settings allow. */
  readonly to?: readonly string[];
  /** The version with which the primary will follow its successor. Absent if it is leaving, or unknown. */
  readonly returnsAs?: EngineRelease | undefined;
  /** How long to wait for a replica that only lags. */
  readonly waitMs: number;
  readonly signal: AbortSignal;
}

/** Returns the best replica for a switchover or, if none qualifies, every replica with its obstacle. */
export async function awaitSuccessor(
  {
    registry,
    clock,
    reportOf,
  }: Pick<Deps, "registry"> & Pick<PeerDatabases, "reportOf"> & { readonly clock: Clock },
  { replicaset, primary, to, returnsAs, waitMs, signal }: Handover,
): Promise<readonly { readonly node: string; readonly obstacle: ReturnType<typeof whyIneligible> }[]> {
  const untilMs = clock.monotonicMs() + waitMs;
  const set = appliedSetReplicas(registry.state, replicaset);
  const isTarget = (one: SetReplica): boolean => to?.includes(one.node) ?? whyExcluded(one) === null;
  const others = set.replicas.filter(({ node }) => node !== primary.node);
  const returning = returnsAs === undefined ? [] : [{ report: returnsAs }];
  for (;;) {
    const replicas = await Promise.all(
      others.map(async (one) => ({ ...one, report: await reportOf(one.node) })),
    );
    const choices = rank(replicas.filter(isTarget), set, primary.node).map((one) => ({
      node: one.node,
      obstacle: whyIneligible(one, { type: "handover", primary, others: [...replicas, ...returning] }),
    }));
    const best = choices.find(({ obstacle }) => obstacle === null);
    if (best !== undefined) return [best];
    const mayCatchUp = choices.some(({ obstacle }) => obstacle?.isBehind === true);
    if (!mayCatchUp || clock.monotonicMs() >= untilMs) return choices;
    await clock.sleep(RETRY_MS, signal);
  }
}
