import { loginOf } from "#shared/databases/logins.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { RebalancerOptions } from "#shared/model/sharding.ts";
import { appliedConfiguration } from "#shared/registry/queries/database-config.ts";
import type { DecryptLogins } from "#shared/registry/queries/database-login-encryption.ts";
import { enginesByUuid } from "#shared/registry/queries/database-nodes.ts";
import { routersOf, shardsOf, weightOf } from "#shared/registry/queries/sharding.ts";
import type { Configuration } from "#shared/registry/records/database-config.ts";
import type { DecryptedNode } from "#shared/registry/records/database-node.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";
import type { Weights } from "#shared/registry/records/zone.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { substituteLoginOf, URI_LOGIN_RULE } from "./vshard-login.ts";

type State = Readonly<RegistryState>;

interface Replica {
  /** The URI with which vshard connects to the replica: `login:password@HOST:PORT`. */
  readonly uri: string;
  readonly name: string;
  readonly master?: true;
  /** Zone ID as a string, like the keys of `weights`; vshard ignores the weights if the types differ. */
  readonly zone?: string;
}

/** A configuration for `vshard.storage.cfg` and `vshard.router.cfg`. Empty while sharding is off. */
interface VshardConfig extends RebalancerOptions {
  readonly bucket_count?: number;
  readonly weights?: Weights;
  /** The vshard router's own zone. */
  readonly zone?: string;
  readonly sharding?: Readonly<
    Record<string, { readonly weight: number; readonly replicas: Readonly<Record<string, Replica>> }>
  >;
}

interface Recipient {
  /** Storages reject zones and weights, and routers need their own zone. Without a role, only that is omitted. */
  readonly role?: "storage" | "router" | undefined;
  readonly uuid?: string | undefined;
  /** Decrypts or masks the logins of a shard's node. */
  readonly open: DecryptLogins;
  /** Defaults to the configured primary. */
  readonly primaryOf?: (set: ReplicaSet) => string | null;
}

/** Builds the vshard configuration, both for the API and for the databases. Throws `cfg_error`. */
export function vshardConfig(state: State, config: Configuration, recipient: Recipient): VshardConfig {
  const { role, uuid = "", open, primaryOf = (set) => set.master } = recipient;
  const [sharding] = config.shardings;
  if (sharding === undefined) return {};
  const nodes = new Map(config.nodes.map((node) => [node.uuid, node]));
  const declared = enginesByUuid(state);
  const replicasOf = (set: ReplicaSet): [string, Replica][] => {
    const primary = primaryOf(set);
    // Muster creates users only on the primary, from where they replicate.
    const isRunByMuster = set.nodes.some((one) => declared.has(one.uuid));
    const source = isRunByMuster ? nodes.get(primary ?? set.master) : undefined;
    const shared = source && uriPrefixOf(open(source), true);
    return set.nodes
      .flatMap((one) => (one.off ? [] : (nodes.get(one.uuid) ?? [])))
      .map((node) => [
        node.uuid,
        {
          uri: (shared ?? uriPrefixOf(open(node), false)) + node.uri,
          name: node.name,
          ...(node.uuid === primary && { master: true }),
          ...(role !== "storage" && { zone: String(node.zoneId) }),
        },
      ]);
  };
  const shards = shardsOf(state, config).map(
    (set) => [set.uuid, { weight: weightOf(set), replicas: Object.fromEntries(replicasOf(set)) }] as const,
  );
  const zone = role === "router" ? nodes.get(uuid)?.zoneId : undefined;
  return {
    bucket_count: sharding.bucketCount,
    ...sharding.rebalancer,
    ...(role !== "storage" && config.zones.length > 0 && { weights: config.weights }),
    ...(zone !== undefined && { zone: String(zone) }),
    sharding: Object.fromEntries(shards),
  };
}

function uriPrefixOf({ uuid, user = "" }: DecryptedNode, hasSubstitute: boolean): string {
  const substitute = substituteLoginOf(loginOf(user));
  if (substitute === null) return user === "" ? "" : `${user}@`;
  if (hasSubstitute) return `${substitute.name}:${substitute.password}@`;
  const reason = `${URI_LOGIN_RULE}, because vshard reads it in a URI`;
  throw new AppError("cfg_error", { where: `the user of the node ${uuid}`, reason });
}

/** What the applied configuration requires of one Tarantool while sharding is on. */
export interface NodeSharding {
  readonly roles: { readonly storage?: VshardConfig; readonly router?: VshardConfig };
  /** The application's Lua source. */
  readonly application?: string;
  /** Replicas of the node's shard that are not in sync. vshard would wait for them before it moves a bucket. */
  readonly lagging?: readonly string[];
}

/** Returns a node's sharding with the actual primaries, which may differ from the configured ones. */
export function shardingOf(state: State, uuid: string, open: DecryptLogins): NodeSharding | null {
  const applied = appliedConfiguration(state);
  const [sharding] = applied?.shardings ?? [];
  if (applied === null || sharding === undefined) return null;
  const shard = shardOfNode(state, uuid);
  const isRouter = routersOf(applied).includes(uuid);
  if (shard === undefined && !isRouter) return { roles: {} };
  const recipient = { uuid, open, primaryOf: (set: ReplicaSet) => actualPrimaryOf(state, set) };
  const { node: primary, synced } = state.masters.get(shard?.uuid ?? "") ?? {};
  const others = shard?.nodes.map((node) => node.uuid).filter((node) => node !== uuid) ?? [];
  return {
    roles: {
      ...(shard && { storage: vshardConfig(state, applied, { ...recipient, role: "storage" }) }),
      ...(isRouter && { router: vshardConfig(state, applied, { ...recipient, role: "router" }) }),
    },
    ...(sharding.application !== undefined && { application: sharding.application }),
    ...(primary === uuid && synced && { lagging: others.filter((node) => !synced.includes(node)) }),
  };
}

/** Returns the applied shard in which a node is enabled. */
export function shardOfNode(state: State, uuid: string): ReplicaSet | undefined {
  return shardsOf(state).find(({ nodes }) => nodes.some((node) => node.uuid === uuid && !node.off));
}

/** Returns null during a failover. */
export function actualPrimaryOf({ masters }: State, { uuid, master }: ReplicaSet): string | null {
  const record = masters.get(uuid);
  return record === undefined ? master : record.node;
}
