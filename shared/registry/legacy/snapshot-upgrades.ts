import { isSameRack } from "#shared/registry/queries/racks.ts";
import { POLICY_DEFAULT, SETTINGS_DEFAULT } from "#shared/registry/records/cluster.ts";
import { versionKey } from "#shared/registry/state.ts";
import { TOPICS, type Topic } from "#shared/registry/tables.ts";

/**
 * Converts a snapshot in format 1 or 2 to a supported format; returns other values unchanged. The result is validated
 * later like any snapshot. Throws if the content does not match its declared format.
 */
export function upgradeSnapshot(value: unknown): unknown {
  const format = formatOf(value);
  if (format !== 1 && format !== 2) return value;
  try {
    return format === 1 ? upgradeFromV1(value as SnapshotV1) : upgradeFromV2(value as SnapshotV2);
  } catch {
    throw new Error(`the snapshot is damaged: it is not what format ${format} prescribes`);
  }
}

export function formatOf(value: unknown): unknown {
  return typeof value === "object" && value !== null && "format" in value ? value.format : undefined;
}

/** The relevant parts of snapshot format 1, which lacks failed members, settings and record versions. */
interface SnapshotV1 {
  readonly index: number;
  readonly cluster: object | null;
  readonly members: readonly { readonly peer: string; readonly rack_id?: string | null }[];
  readonly zones: readonly { readonly id: number }[];
  readonly nodes: readonly { readonly uuid: string }[];
  readonly users: readonly { readonly name: string; readonly uid: number; readonly createdAt: number }[];
  readonly keys: readonly { readonly at: number }[];
  readonly sessions: readonly { readonly results: readonly object[] }[];
}

/**
 * Format 1 has no record versions, so the snapshot's index serves as an upper bound. Agents upgraded from different
 * snapshots differ until their state hashes are compared (see state-hash.ts) and one adopts the other's state.
 */
function upgradeFromV1(v1: SnapshotV1): object {
  const { index, cluster, members, zones, nodes, users, keys, sessions } = v1;
  const ids: readonly [Topic, readonly string[]][] = [
    ["cluster", cluster === null ? [] : [""]],
    ["members", members.map(({ peer }) => peer)],
    ["zones", zones.map(({ id }) => String(id))],
    ["weights", [""]],
    ["nodes", nodes.map(({ uuid }) => uuid)],
    ["users", users.map(({ name }) => name)],
  ];
  const v2 = {
    ...v1,
    elapsedMs: 0,
    sessions: sessions.map(({ results, ...session }) => ({
      ...session,
      results: results.map((result) => ({ ...result, index })),
    })),
    keys: keys.map(({ at: _at, ...key }) => ({ ...key, elapsedMs: 0 })),
    cluster: cluster === null ? null : { ...cluster, settings: {} },
    members: members.map((member) => ({ ...member, failedAt: null })),
    versions: ids.flatMap(([topic, all]) => all.map((id) => [versionKey(topic, id), index])),
    topicVersions: Object.fromEntries(TOPICS.map((topic) => [topic, index])),
    chain: "",
    hash: "",
  };
  return upgradeFromV2(v2);
}

/** The relevant parts of snapshot format 2, which lacks policy, license, incarnation, tokens and some user fields. */
interface SnapshotV2 {
  readonly cluster: { readonly settings: object } | null;
  /** The cluster members in a format 2 snapshot, oldest first. */
  readonly members: readonly { readonly rack_id?: string | null }[];
  readonly users: readonly { readonly uid: number; readonly createdAt: number }[];
  readonly topicVersions: object;
}

/**
 * Adds the fields that current reducers would produce from the same entries. This invalidates the state hash, so it is
 * cleared; the store's own checksum still ensures integrity.
 */
function upgradeFromV2(v2: SnapshotV2): object {
  const { cluster, members, users, topicVersions } = v2;
  return {
    ...v2,
    format: 3,
    cluster:
      cluster === null
        ? null
        : { ...CLUSTER_ADDED, ...cluster, settings: { ...SETTINGS_DEFAULT, ...cluster.settings } },
    members: members.map((member) => ({ ...member, rack_id: firstSpelling(members, member.rack_id) })),
    users: users.map((user) => ({
      ...user,
      passwordAt: user.createdAt,
      displayName: user.uid === 1 ? "Administrator" : "",
      emailAlerts: false,
    })),
    tokens: [],
    topicVersions: { ...topicVersions, tokens: 0 },
    hash: "",
  };
}

/** Normalizes a rack ID to its oldest member's spelling; format 2 let each host use its own. */
function firstSpelling(members: SnapshotV2["members"], rackId: string | null | undefined): unknown {
  if (typeof rackId !== "string") return rackId;
  return members.find(({ rack_id }) => typeof rack_id === "string" && isSameRack(rack_id, rackId))?.rack_id;
}

const CLUSTER_ADDED = {
  incarnation: 1,
  recoveredAt: null,
  policy: POLICY_DEFAULT,
  license: "",
  dnsSuffixes: [],
  trustedCa: "",
} as const;
