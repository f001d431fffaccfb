import { canonicalJson } from "#shared/lib/canonical-json.ts";
import { formatNameList } from "#shared/lib/human-readable-format.ts";
import { LOGIN_FIELDS, type RegisteredNode } from "#shared/registry/records/database-node.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { changesBetween, differingFields, indexOfVersion } from "./database-config.ts";
import type { DecryptLogins } from "./database-login-encryption.ts";
import { effectiveConfiguration, stagedConfiguration } from "./staged-configuration.ts";

// What the rest of muster may say about the orchestrator's draft: that it differs, and in which fields, but no value.

type State = Readonly<RegistryState>;

/** How the draft differs from one running database, or from the running sharding settings. */
export interface StagedChange {
  /** The database's UUID; null for the sharding settings. */
  readonly id: string | null;
  readonly name: string;
  /** The differing fields and engine options in a user's words, or `deletion`. */
  readonly fields: readonly string[];
}

/** Stored fields that users know by another name. Null marks those that muster changes in the draft by itself. */
const SET_FIELDS: Readonly<Record<string, string | null>> = {
  uid: null,
  master: "primary",
  nodes: "replicas",
  copies: "replicas",
  growsTo: "replicas",
  promise: "durability",
  isPortPrivate: "port",
  readPort: "read port",
  backupIntervalH: "backup interval",
};
const NODE_FIELDS: Readonly<Record<string, string | null>> = {
  hostname: null,
  name: null,
  zoneId: "zone",
  uri: "address",
  ...Object.fromEntries(LOGIN_FIELDS.map((field) => [field, "logins"])),
};

/** Lists what applying the topology would change about the databases that run. New replica sets are omitted. */
export function stagedChanges(state: State, openLogins: DecryptLogins): StagedChange[] {
  const running = effectiveConfiguration(state);
  const { nodes } = indexOfVersion(running);
  const fieldsOf = (set: ReplicaSet): readonly string[] => {
    const staged = state.replicaSets.get(set.uuid);
    if (staged === undefined) return ["deletion"];
    const ofNodes = set.nodes.flatMap(({ uuid }) => {
      const [from, to] = [nodes.get(uuid), state.nodes.get(uuid)];
      return from && to ? nodeFields(from, to, openLogins) : [];
    });
    return [...new Set([...inUserWords(set, staged, SET_FIELDS), ...ofNodes])];
  };
  const ofSharding = running.shardings.map((sharding): StagedChange => {
    const staged = state.shardings.get(sharding.name);
    const words = { bucketCount: "buckets", replaces: null };
    return {
      id: null,
      name: "sharding",
      fields: staged ? inUserWords(sharding, staged, words) : ["deletion"],
    };
  });
  return [
    ...running.replicaSets.map((set) => ({
      id: set.uuid,
      name: set.name ?? set.uuid,
      fields: fieldsOf(set),
    })),
    ...ofSharding,
  ].filter(({ fields }) => fields.length > 0);
}

const DIFFERS = new WeakMap<State, { readonly key: string; readonly differs: boolean }>();

/** Whether anything is staged, including zones, routers and new replica sets. */
export function hasStagedChanges(state: State, openLogins: DecryptLogins): boolean {
  const { zones, weights, nodes, replicaSets, routers, shardings, configVersions, masters } =
    state.topicVersions;
  const key = [zones, weights, nodes, replicaSets, routers, shardings, configVersions, masters].join();
  const known = DIFFERS.get(state);
  if (known?.key === key) return known.differs;
  // A node also differs after its host was renamed or the login key was rotated, which is no staged change.
  const differs =
    stagedChanges(state, openLogins).length > 0 ||
    changesBetween(effectiveConfiguration(state), stagedConfiguration(state)).some(
      ({ what, op }) => what !== "nodes" || op !== "change",
    );
  DIFFERS.set(state, { key, differs });
  return differs;
}

/** Formats staged changes as `shop (maxmemory), cache (deletion)`. */
export function formatStagedChanges(changes: readonly StagedChange[]): string {
  return formatNameList(changes.map(({ name, fields }) => `${name} (${formatNameList(fields)})`).toSorted());
}

/** Counts what is registered through the orchestrator's API, whether applied or not. */
export function registrationCounts({ zones, nodes }: State): {
  readonly zones: number;
  readonly nodes: number;
} {
  return { zones: zones.size, nodes: nodes.size };
}

function inUserWords<R extends Readonly<Record<string, unknown>>>(
  from: R,
  to: R,
  words: Readonly<Record<string, string | null>>,
): string[] {
  if (from === to) return [];
  return differingFields(from, to).flatMap((field) =>
    Object.hasOwn(words, field) ? (words[field] ?? []) : field.replace(/^cfg\./, ""),
  );
}

/** The last comparison of each applied node, because status asks often and decrypting is slow. */
const COMPARED = new WeakMap<RegisteredNode, { readonly to: RegisteredNode; readonly fields: string[] }>();

function nodeFields(from: RegisteredNode, to: RegisteredNode, openLogins: DecryptLogins): string[] {
  const known = COMPARED.get(from);
  if (known?.to === to) return known.fields;
  const isEncryptedAlike = LOGIN_FIELDS.every((one) => canonicalJson(from[one]) === canonicalJson(to[one]));
  let pair: readonly [RegisteredNode, RegisteredNode];
  try {
    // A key rotation encrypts each side separately, so equal logins can have different ciphertexts.
    pair = isEncryptedAlike ? [from, to] : [openLogins(from), openLogins(to)];
  } catch {
    // This host lacks a key, which is an issue of its own.
    return inUserWords(from, to, NODE_FIELDS).filter((field) => field !== "logins");
  }
  const fields = inUserWords(...pair, NODE_FIELDS);
  COMPARED.set(from, { to, fields });
  return fields;
}
