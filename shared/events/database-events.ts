import {
  changesBetween,
  EMPTY_CONFIGURATION,
  indexOfVersion,
} from "#shared/registry/queries/database-config.ts";
import { databaseOf, hostnameOfNode } from "#shared/registry/queries/databases.ts";
import { isManaged } from "#shared/registry/queries/managed-replica-sets.ts";
import type { Configuration, ConfigVersion } from "#shared/registry/records/database-config.ts";
import type { Primary } from "#shared/registry/records/replica-set-primary.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";
import { STAGED_TOPICS } from "#shared/registry/tables.ts";
import {
  because,
  changedFields,
  type Describer,
  type Describers,
  type EntryView,
  type Sentences,
} from "./describer.ts";

const SET_FIELDS = {
  name: "name",
  promise: "durability",
  port: "port",
  readPort: "read_port",
  tls: "tls",
  source: "source",
  sharding: "sharding",
  weight: "weight",
  backupIntervalH: "backup_interval_h",
};
const REPLICA_FIELDS = { cfg: "settings", user: "logins", replUser: "logins", extraLogins: "logins" };

const subjectOf = ({ name, uuid }: ReplicaSet): string => `database ${name ?? uuid}`;

function describeSet(id: string, former: Configuration, version: Configuration): Sentences {
  const [from, to] = [indexOfVersion(former), indexOfVersion(version)];
  const [before, after] = [from.sets.get(id), to.sets.get(id)];
  if (after === undefined) return [before && `${subjectOf(before)} was deleted`];
  const subject = subjectOf(after);
  const hostOf = (uuid: string) => (to.nodes.get(uuid) ?? from.nodes.get(uuid))?.hostname ?? uuid;
  const [had, has] = [before, after].map((set) => new Set(set?.nodes.map(({ uuid }) => uuid))) as [
    Set<string>,
    Set<string>,
  ];
  if (before === undefined) return [`${subject} was created on ${[...has].map(hostOf).join(", ")}`];
  const replicaChanges = [...has.intersection(had)].map((uuid) =>
    changedFields<Readonly<Record<string, unknown>>>(
      subject,
      from.nodes.get(uuid) ?? {},
      to.nodes.get(uuid) ?? {},
      REPLICA_FIELDS,
    ),
  );
  return [
    ...[...has.difference(had)].map((uuid) => `${subject}: a replica was added on ${hostOf(uuid)}`),
    ...[...had.difference(has)].map((uuid) => `${subject}: the replica on ${hostOf(uuid)} was removed`),
    changedFields(subject, before, after, SET_FIELDS),
    ...new Set(replicaChanges),
  ];
}

/** Databases are described as their hosts run them, by the difference between two versions of the topology. */
const configVersions: Describer<ConfigVersion> = {
  created(version, { state }) {
    const former = state.configVersions.get(version.version - 1) ?? EMPTY_CONFIGURATION;
    const setOf = (what: string, id: string): ReplicaSet | undefined =>
      [version, former]
        .map(indexOfVersion)
        .map(({ sets, setOfNode }) =>
          what === "nodes" ? setOfNode.get(id) : what === "replicaSets" ? sets.get(id) : undefined,
        )
        .find((set) => set !== undefined);
    // The first database also brings the default zone.
    const sets = changesBetween(former, version)
      .filter(({ what, op }) => what !== "zones" || op !== "add")
      .map(({ what, id }) => setOf(what, id));
    return [
      sets.some((set) => set === undefined || !isManaged(set)) &&
        `version ${version.version} of the topology was applied`,
      ...[...new Set(sets.flatMap((set) => set?.uuid ?? []))].flatMap((id) =>
        describeSet(id, former, version),
      ),
    ];
  },
};

function describePrimary(before: Primary | undefined, after: Primary, { state }: EntryView): Sentences {
  const { replicaset, node, history = [], restore, readiness } = after;
  const database = databaseOf(state, replicaset);
  if (database === undefined) return [];
  const subject = `database ${database.name}`;
  const former = before?.node ?? null;
  const reasonOf = (event: string) =>
    history.findLast((one) => one.event === event && one.at === state.at)?.reason;
  const [wasReady, isReady] = [new Set(before?.readiness?.ready), new Set(readiness?.ready)];
  const replicas = (uuids: ReadonlySet<string>, what: string) =>
    database.replicas.flatMap(({ uuid, hostname }) =>
      uuids.has(uuid) && uuid !== node && uuid !== former
        ? `${subject}: the replica on ${hostname} ${what}`
        : [],
    );
  return [
    restore !== undefined && restore.index !== before?.restore?.index && `${subject} is being restored`,
    former !== null &&
      former !== node &&
      because(`${subject}: ${hostnameOfNode(state, former)} is no longer the primary`, reasonOf("demoted")),
    node !== null &&
      former !== node &&
      because(`${subject}: ${hostnameOfNode(state, node)} is now the primary`, reasonOf("elected")),
    ...replicas(isReady.difference(wasReady), "is ready"),
    ...(readiness === undefined ? [] : replicas(wasReady.difference(isReady), "is no longer ready")),
  ];
}

const masters: Describer<Primary> = {
  created: (primary, entry) => describePrimary(undefined, primary, entry),
  changed: describePrimary,
};

export const DATABASE_EVENTS: Describers = { configVersions, masters };

/** Returns a change that only stages something. Applying a version, or electing a primary, also updates the draft. */
export function stagedChangeIn({ changes }: EntryView) {
  const isApplied = changes.some(({ topic }) => topic === "configVersions" || topic === "masters");
  return isApplied ? undefined : changes.find(({ topic }) => STAGED_TOPICS.some((one) => one === topic));
}
