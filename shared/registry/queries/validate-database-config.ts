import { ENGINES, type EngineKind } from "#shared/model/engine-kinds.ts";
import type { Configuration } from "#shared/registry/records/database-config.ts";

interface ValidationError {
  readonly where: string;
  readonly reason: string;
}

interface ValidationContext {
  /** The bucket count with which existing data was sharded. */
  readonly buckets: number | undefined;
  /** Engine kind of each declared database, by UUID. */
  readonly engines: ReadonlyMap<string, EngineKind>;
  readonly shards: Configuration["replicaSets"];
}

/**
 * Returns the first error in a configuration, or null. Errors that only an engine can detect, such as in its own
 * options, are reported per node instead.
 */
export function validateConfiguration(
  config: Configuration,
  context: ValidationContext,
): ValidationError | null {
  return validateNodes(config) ?? validateSets(config, context) ?? validateSharding(config, context);
}

/** Checks the addresses of replica set members and vshard routers; other nodes need no address yet. */
function validateNodes({ nodes, replicaSets, routers }: Configuration): ValidationError | null {
  const byUuid = new Map(nodes.map((node) => [node.uuid, node]));
  const used = [...replicaSets.flatMap((set) => set.nodes), ...routers].map(({ uuid }) => uuid);
  const holders = new Map<string, string>();
  for (const uuid of used) {
    const where = `the uri of the node ${uuid}`;
    const uri = byUuid.get(uuid)?.uri ?? "";
    if (!isAddress(uri)) return { where, reason: "must be HOST:PORT, without credentials" };
    const holder = holders.get(uri) ?? uuid;
    if (holder !== uuid) return { where, reason: `is already used by node ${holder}` };
    holders.set(uri, uuid);
  }
  return null;
}

/** A replica set must use a single engine. Tarantool sets need a UUID, which is stored with the data. */
function validateSets(
  { replicaSets }: Configuration,
  { engines }: ValidationContext,
): ValidationError | null {
  for (const { uuid, nodes } of replicaSets) {
    const where = `the replica set ${uuid}`;
    const kinds = new Map(
      nodes.flatMap((node) => {
        const engine = engines.get(node.uuid);
        return engine === undefined ? [] : [[engine, node.uuid] as const];
      }),
    );
    const [one, other] = [...kinds];
    if (one !== undefined && other !== undefined) {
      return { where, reason: `${one[1]} is a ${one[0]} and ${other[1]} a ${other[0]}` };
    }
    if ([...kinds.keys()].some((kind) => ENGINES[kind].storesSetUuid) && !UUID.test(uuid)) {
      return {
        where,
        reason: "Tarantool requires a UUID as the set's ID; omit the ID to have one generated",
      };
    }
  }
  return null;
}

const UUID = /^[\da-f]{8}(?:-[\da-f]{4}){3}-[\da-f]{12}$/i;

/** Some shard must take the buckets, and their count cannot change once storages hold data. */
function validateSharding(
  { shardings }: Configuration,
  { buckets, shards }: ValidationContext,
): ValidationError | null {
  if (shards.length > 0 && shards.every(({ weight }) => weight === 0))
    return { where: "weight", reason: "must be above 0 for at least one shard" };
  const other = shardings.find(({ bucketCount }) => bucketCount !== buckets);
  if (buckets === undefined || other === undefined || other.replaces === buckets) return null;
  return {
    where: "bucket_count",
    reason: `must stay ${buckets}, the number that the data was spread over; to use ${other.bucketCount}, delete the data of all storages and stage it with "force": true`,
  };
}

function isAddress(uri: string): boolean {
  const [, port] = /^(?:[^\s@/:[\]]+|\[[\da-f:.]+\]):(\d{1,5})$/i.exec(uri) ?? [];
  return port !== undefined && Number(port) >= 1 && Number(port) <= 65_535;
}
