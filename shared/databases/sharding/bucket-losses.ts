import { cliNameOrId } from "#shared/lib/human-readable-format.ts";
import { identifiedBy, requestedLoss, sideEffectLoss, type Loss } from "#shared/model/data-loss-warning.ts";
import type { EngineReport, EngineStatus } from "#shared/model/engine-status.ts";
import { appliedConfiguration } from "#shared/registry/queries/database-config.ts";
import { shardsOf, weightOf } from "#shared/registry/queries/sharding.ts";
import type { Configuration } from "#shared/registry/records/database-config.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { bucketsHeld, doubledAmong } from "./bucket-placement.ts";
import { actualPrimaryOf } from "./vshard-config.ts";
import { isLoading } from "#shared/databases/ha/readiness.ts";

// Names the changes that strand buckets, so that no shard has them, or double them, so that two shards do.

interface Facts {
  readonly registry: Readonly<RegistryState>;
  readonly statusOf: (node: string) => EngineStatus | undefined;
}

const NO_APPLICATION =
  "The sharded application is removed. After a shard's next start, its buckets are unreachable unless its own command loads vshard.";

/** Returns the losses from the shards that leave or join with the next configuration. */
export function topologyBucketLosses(facts: Facts, next: Configuration): Loss[] {
  const [before, after] = [shardsOf(facts.registry), shardsOf(facts.registry, next)];
  // A replica set whose nodes are all replaced has other data.
  const isAmong = (sets: readonly ReplicaSet[], { uuid, nodes }: ReplicaSet): boolean =>
    sets.some(
      (set) => set.uuid === uuid && set.nodes.some((one) => nodes.some((node) => node.uuid === one.uuid)),
    );
  const bucketCount = next.shardings[0]?.bucketCount ?? 0;
  const hadApplication = appliedConfiguration(facts.registry)?.shardings[0]?.application !== undefined;
  const losesApplication = hadApplication && after.length > 0 && next.shardings[0]?.application === undefined;
  return [
    ...(losesApplication ? [sideEffectLoss(NO_APPLICATION)] : []),
    ...before.flatMap((set) => (isAmong(after, set) ? [] : strandingLosses(facts, set))),
    ...after.flatMap((set) => (isAmong(before, set) ? [] : doublingLosses(facts, set, after, bucketCount))),
  ];
}

/** Like `topologyBucketLosses`, for a change that applies one replica set. Null deletes the set. */
export function setBucketLosses(facts: Facts, uuid: string, next: ReplicaSet | null): Loss[] {
  const applied = appliedConfiguration(facts.registry);
  if (applied === null) return [];
  const others = applied.replicaSets.filter((set) => set.uuid !== uuid);
  return topologyBucketLosses(facts, { ...applied, replicaSets: next === null ? others : [...others, next] });
}

/** Returns the loss from giving a shard older data, as a restore or a forced promotion does. */
export function rewindBucketLosses({ registry }: Facts, { uuid, name = uuid }: ReplicaSet): Loss[] {
  const text = `Shard ${name} goes back to an earlier list of buckets: those that it has received since are lost, and those that it has sent since are doubled. Check \`muster sharding\` afterwards.`;
  return shardsOf(registry).some((set) => set.uuid === uuid) ? [requestedLoss("data", text)] : [];
}

function strandingLosses(facts: Facts, set: ReplicaSet): Loss[] {
  const { uuid, name = uuid } = set;
  const risk = strandingRiskOf(facts, set);
  const text = `Shard ${name} ${risk}, whose data becomes unreachable. To move them first, run \`muster sharding drain ${cliNameOrId(name, uuid)}\`.`;
  return risk === null ? [] : [identifiedBy(sideEffectLoss(text), "stranding", uuid)];
}

function strandingRiskOf(facts: Facts, set: ReplicaSet): string | null {
  const report = reportOf(facts, set);
  const held = bucketsHeld(report);
  if (held > 0) return `holds ${held} ${held === 1 ? "bucket" : "buckets"}`;
  if (facts.registry.cluster?.bucketBootstrap === undefined) return null;
  if (report?.takesWrites !== true) return "has no writable primary, and may hold buckets";
  const { storage, buckets } = report.sharding ?? {};
  const isDrained = weightOf(set) === 0 && buckets?.counts.garbage === 0;
  return storage === undefined || isDrained ? null : "is not drained, and may be receiving buckets";
}

function doublingLosses(
  facts: Facts,
  set: ReplicaSet,
  shards: readonly ReplicaSet[],
  bucketCount: number,
): Loss[] {
  const { uuid, name = uuid } = set;
  const others = shards.filter((one) => one !== set).map((one) => reportOf(facts, one)?.sharding?.buckets);
  // Any node with data may become the first primary.
  const reports = set.nodes.flatMap((node) => facts.statusOf(node.uuid)?.report ?? []);
  const own = reports.find((report) => bucketsHeld(report) > 0)?.sharding?.buckets;
  if (own === undefined) {
    const isUnloaded = reports.some(isLoading);
    const text = `The new shard ${name} has data that is not loaded yet. Any buckets in it that other shards hold too are doubled.`;
    return isUnloaded && others.some((one) => one !== undefined) ? [requestedLoss("data", text)] : [];
  }
  const known = others.filter((one) => one !== undefined);
  const doubled = doubledAmong([own, ...known], bucketCount) - doubledAmong(known, bucketCount);
  const isUnproven = known.length < others.length && facts.registry.cluster?.bucketBootstrap !== undefined;
  if (doubled === 0 && !isUnproven) return [];
  const which =
    doubled > 0 ? `${doubled} of the buckets that other shards hold` : "buckets that other shards may hold";
  const text = `The new shard ${name} holds ${which}. They are doubled, and routers write to either copy.`;
  return [identifiedBy(sideEffectLoss(text), "doubling", uuid)];
}

function reportOf({ registry, statusOf }: Facts, set: ReplicaSet): EngineReport | null {
  return statusOf(actualPrimaryOf(registry, set) ?? set.master)?.report ?? null;
}
