import type { Principal, Queries } from "#agent/api/ports.ts";
import type { DatabaseAccess } from "#shared/contract/databases.ts";
import { hasPrivatePort } from "#shared/databases/proxy/private-ports.ts";
import { failoverGapOf, whyNotWritable, writeQuorumOf } from "#shared/databases/availability.ts";
import { mergeBackupStatuses } from "#shared/databases/backup-policy.ts";
import { nodeLocationsOf, priorityOf } from "#shared/databases/ha/set-replicas.ts";
import { backupIntervalOfSet } from "#shared/issues/stored-data.ts";
import { formatNameList } from "#shared/lib/human-readable-format.ts";
import { traitsOf, ENGINES } from "#shared/model/engine-kinds.ts";
import { isStreaming, type EngineReport, type EngineStatus } from "#shared/model/engine-status.ts";
import { membersByUid, withHostNames } from "#shared/registry/queries/members.ts";
import type { DecryptedNode, RegisteredNode } from "#shared/registry/records/database-node.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";
import { connectionUrlOf, dbnameOf } from "#shared/databases/connection-url.ts";
import { extraLoginsOf, loginOf } from "#shared/databases/logins.ts";
import { syncStatusOf } from "#shared/databases/sync-status.ts";
import { shardsOf, weightOf } from "#shared/registry/queries/sharding.ts";
import { hostnameOfNode, type Database } from "#shared/registry/queries/databases.ts";
import { DEFAULT_LOCALE } from "#shared/model/locales.ts";
import { postgresOptionsOf } from "#shared/model/postgres-options.ts";

type NodeView = DatabaseAccess["nodes"][number];

/** Builds a database's status and connection details, querying its hosts for live data. */
export async function databaseView(
  queries: Queries,
  database: Database,
  { principal, nowMs }: { readonly principal: Principal | null; readonly nowMs: number },
): Promise<DatabaseAccess> {
  const { registry, membership, logins, engines, databaseBackups } = queries;
  const { id: uuid, name, port, durability, replicas: known, tls, record: set } = database;
  const locations = nodeLocationsOf(registry);
  const peers = new Set(known.flatMap((node) => locations.get(node.uuid)?.peer ?? []));
  const alive = [...peers].filter((peer) => membership.isAlive(peer));
  // A database that has lost all its hosts may still have backups in this host's store.
  const listing = databaseBackups?.of(peers.size === 0 ? [queries.agent.peer] : alive);
  const [statuses, found = []] = await Promise.all([engines?.of(alive), listing]);
  const statusOf = (node: RegisteredNode): EngineStatus | null =>
    statuses?.get(locations.get(node.uuid)?.peer ?? "")?.find((one) => one.uuid === node.uuid) ?? null;

  // The registry may be stale, so a replica's own word counts for more.
  const writable = known.find((node) => !node.off && statusOf(node)?.report?.takesWrites === true);
  const primaryUuid = writable?.uuid ?? registry.masters.get(uuid)?.node ?? null;
  const engine = database.isHosted ? (database.engine ?? null) : null;
  const primary = known.find((node) => node.uuid === primaryUuid);
  const primaryReport = primary === undefined ? null : (statusOf(primary)?.report ?? null);
  const refusal = primaryReport && whyNotWritable(registry, set, primaryReport);
  const lagOf = (report: EngineReport | null): number | null => {
    if (engine === null || primaryReport === null || report === null) return null;
    const { progress } = ENGINES[engine].comparator;
    return Math.max(0, progress(primaryReport.position) - progress(report.position));
  };
  const nodes = known
    .toSorted((a, b) => Number(b.uuid === primaryUuid) - Number(a.uuid === primaryUuid))
    .map((node): NodeView => {
      const { off } = node;
      const status = statusOf(node);
      const report = status?.report ?? null;
      const isPrimary = node.uuid === primaryUuid;
      const takesWrites = isPrimary && report !== null && refusal === null;
      const unseenMs = membership.view(locations.get(node.uuid)?.peer ?? "").lastSeenMsAgo;
      const link = report?.replication.find((one) => one.uuid === primaryUuid);
      // Redis keeps a link to a lost primary for a minute, although it expects a ping every 10 s.
      const isLinked = !isPrimary && isStreaming(link) && (primaryReport !== null || link.lagS <= 10);
      const sync = report === null || off ? null : syncStatusOf(report, link, primaryReport);
      return {
        uuid: node.uuid,
        host: node.hostname,
        address: node.uri,
        takes_writes: takesWrites,
        is_primary: isPrimary,
        ...(status === null && !off && { unseen_s: unseenMs === null ? null : Math.round(unseenMs / 1000) }),
        state: stateOf({ off, takesWrites, report, isLinked }),
        ...(sync !== null && { sync }),
        lag: isPrimary || off ? null : lagOf(report),
        lag_s: isPrimary || off ? null : (link?.lagS ?? null),
        ...(report?.storage && {
          wal_bytes: report.storage.walBytes,
          unreplayed_bytes: report.storage.unreplayedBytes,
        }),
        data_bytes: report?.dataBytes ?? null,
        version: report?.version ?? null,
        installed: status?.installed ?? null,
        error: status?.error ? withHostNames(registry, status.error) : null,
        warning: report?.warning ?? null,
      };
    });
  const candidates = known.filter((node) => !node.off && priorityOf(node.cfg) > 0).map((node) => node.uuid);
  const lags = nodes.flatMap(({ uuid: node, state, lag }) =>
    state === "follows" && lag !== null && candidates.includes(node) ? [lag] : [],
  );
  const backups = mergeBackupStatuses(known.flatMap((node) => statusOf(node)?.backup ?? []));
  // Hosts refresh their backup status only periodically, and never if automatic backups are off.
  const newest = found.find(({ replicaset }) => replicaset === uuid)?.at ?? null;
  const backupMs = Math.max(newest ?? 0, backups?.newestMs ?? 0) || null;
  const [first] = known;
  const stored = first?.user;
  const user = (typeof stored === "string" ? stored.split(":", 1)[0] : stored?.name) ?? null;
  // A database that has lost its replicas and its key must still be found, to be restored or deleted.
  const isLost = peers.size === 0 && logins.status().lost?.nodes.includes(first?.uuid ?? "") === true;
  const all =
    first === undefined || isLost ? [] : loginViews(first, logins, principal?.role === "admin", nowMs);
  const password = all[0]?.password ?? null;
  const dbname = engine && dbnameOf(engine, user);
  const views = membersByUid(registry).map((member) => ({
    member,
    report: membership.view(member.peer).report,
  }));
  const hasOwnTls = known.some((node) => statusOf(node)?.report?.tls === true);
  const addresses = nodes.flatMap(({ address }, i) => {
    if (port !== null) return [`${address.slice(0, address.lastIndexOf(":"))}:${port}`];
    return i === 0 ? [address] : [];
  });
  return {
    name,
    replicaset: uuid,
    engine,
    promise: durability,
    copies: database.isManaged ? database.replicaCount : null,
    nodes,
    writes:
      primaryReport?.isDropped === true
        ? { state: "refused", reason: "it was dropped or renamed with SQL; `muster status` has the remedies" }
        : writesOf(nodes, refusal, queries.status().quorum),
    no_failover: failoverGapOf(registry, set, queries.status().config.voters.length)?.reason ?? null,
    ...shardingView(registry, set),
    ...(traitsOf(engine)?.hasStorageFields === true && storageView(first?.cfg ?? {})),
    unit: engine === null ? null : ENGINES[engine].unit,
    at_risk:
      (writeQuorumOf(registry, set) ?? 1) > 1 && !hasOwnTls
        ? 0
        : lags.length === 0
          ? null
          : Math.min(...lags),
    history: (registry.masters.get(uuid)?.history ?? []).map(({ at, node, event, reason }) => ({
      at_ms: at,
      host: hostnameOfNode(registry, node),
      event,
      reason,
    })),
    memory_limit_bytes: database.memory ?? (engine && ENGINES[engine].memory.defaultBytes),
    backup_interval_h: backupIntervalOfSet(queries, set, [...peers, queries.agent.peer]),
    backup:
      backups === null && backupMs === null
        ? null
        : { newest_ms: backupMs, error: backups?.error ?? null, late: backups?.isAlarm ?? false },
    port,
    ...(hasPrivatePort(database) && { private_port: true }),
    ...(database.lacksPassword && { lacks_password: true }),
    read_port: database.readPort,
    closed: views.flatMap(({ member, report }) =>
      (report?.closedPorts ?? []).flatMap((closed) =>
        closed.port === port ? [{ host: member.name, reason: closed.reason }] : [],
      ),
    ),
    user,
    ...(dbname !== null && { dbname }),
    password,
    logins: all,
    tls,
    keeps_direct_writes: false,
    source: database.source,
    urls:
      engine === null
        ? []
        : [...new Set(addresses)].map((address) =>
            connectionUrlOf(engine, address, {
              user,
              password,
              isSecure: hasOwnTls || tls !== "off",
            }),
          ),
    sentinels: traitsOf(engine)?.servesRedisTools
      ? views.flatMap(({ report }) => report?.sentinel ?? [])
      : [],
  };
}

function storageView(
  cfg: RegisteredNode["cfg"],
): Pick<DatabaseAccess, "disk_bytes" | "extensions" | "locale"> {
  const { diskBytes, extensions, locale } = postgresOptionsOf(cfg);
  return { disk_bytes: diskBytes, extensions: [...extensions], locale: locale ?? DEFAULT_LOCALE };
}

/** A database without an explicit role can be a shard only while sharding is on. */
function shardingView(
  registry: Queries["registry"],
  set: ReplicaSet,
): Pick<DatabaseAccess, "sharding" | "weight"> {
  const sharding =
    set.sharding ?? (shardsOf(registry).some(({ uuid }) => uuid === set.uuid) ? "shard" : "none");
  return { sharding, ...(sharding === "shard" && { weight: weightOf(set) }) };
}

/** Says whether a database accepts writes. A silent host may be running a primary, unless a quorum has none. */
function writesOf(
  nodes: readonly NodeView[],
  refusal: string | null,
  hasQuorum: boolean,
): NonNullable<DatabaseAccess["writes"]> {
  if (nodes.some(({ takes_writes }) => takes_writes)) return { state: "accepted", reason: null };
  const primary = nodes.find(({ is_primary }) => is_primary);
  const unseen = nodes.filter((node) => node.unseen_s !== undefined && (!hasQuorum || node === primary));
  if (unseen.length > 0) {
    const hosts = formatNameList(unseen.map(({ host }) => host));
    const reason = `no response from ${hosts}${hasQuorum ? "" : ", and this host has no quorum"}`;
    return { state: "unknown", reason };
  }
  const reason = primary === undefined ? "there is no primary" : (refusal ?? "the primary does not respond");
  return { state: "refused", reason };
}

/** Lists a node's logins. If they cannot be decrypted, throws for a caller who would get the passwords. */
function loginViews(
  node: RegisteredNode,
  logins: Queries["logins"],
  showsPasswords: boolean,
  nowMs: number,
): NonNullable<DatabaseAccess["logins"]> {
  let decrypted: DecryptedNode;
  try {
    decrypted = logins.open(node);
  } catch (error) {
    if (showsPasswords) throw error;
    return [];
  }
  const user = loginOf(decrypted.user);
  const { logins: further, previous } = extraLoginsOf(decrypted);
  return (user === null ? [] : [{ ...user, role: "read-write" } as const, ...further]).map(
    ({ name, role, password }) => ({
      name,
      role,
      password: showsPasswords ? password : null,
      previous_until_ms: previous.find((one) => one.name === name && one.untilMs > nowMs)?.untilMs ?? null,
    }),
  );
}

function stateOf(of: {
  readonly off: boolean;
  readonly takesWrites: boolean;
  readonly report: EngineReport | null;
  readonly isLinked: boolean;
}): NodeView["state"] {
  if (of.off) return "off";
  if (of.takesWrites) return "writes";
  if (of.report === null) return "silent";
  return of.isLinked ? "follows" : "waits";
}
