import type { ManagedLogin, RunningState } from "./response-schemas.ts";
import { changedLogins, replicationUri, desiredLogins } from "./logins.ts";
import { formatPosition } from "./vector-clock.ts";
import { conflictOf } from "./status-report.ts";
import { checkOptions, defaultQuorum, fixedOptions, isDefaultQuorumFormula, type Option } from "./options.ts";
import {
  CfgRefused,
  Diverged,
  type Peer,
  type DesiredEngineState,
} from "#agent/databases/engines/engine-interface.ts";
import { VCLOCK_COMPARATOR } from "#shared/model/replication-positions.ts";
import { majorityOf, QUORUM_OPTION } from "#shared/databases/ha/write-quorum.ts";
import { optionsThatVoidSafe } from "#shared/model/durability-options.ts";

type DesiredSet = NonNullable<DesiredEngineState["replicaSet"]>;

/** The properties of a Tarantool database that do not depend on its desired configuration. */
export interface TarantoolInstance {
  readonly uuid: string;
  /** Tarantool's listen address, unless an option overrides it. */
  readonly listen: string;
  readonly hostMemoryBytes: number;
  readonly version: string;
}

/** A Tarantool process's first configuration: the argument of `start` in configuration.lua. */
export interface StartRequest {
  readonly uuid: string;
  /** Tarantool's listen address. The `start` call only tests it; the following `change` call applies it. */
  readonly listen: string;
  readonly cfg: Readonly<Record<string, unknown>>;
  /** Names of the Tarantool options that the operator has set. */
  readonly options: readonly string[];
  readonly set: {
    readonly uuid: string;
    readonly logins: readonly ManagedLogin[];
    /** The uuids of the replica set's other members. */
    readonly members: readonly string[];
  } | null;
  /** The nodes that an empty database can bootstrap from, best first. */
  readonly sources: readonly { readonly address: string; readonly uri: string }[];
  /** Whether this database may create the replica set if no source has its data. */
  readonly founds: boolean;
  /** Whether each write must be on disk before it is acknowledged. */
  readonly is_safe: boolean;
}

/** A reconfiguration of Tarantool: the argument of `change` in configuration.lua, with fields in execution order. */
export interface ChangeRequest {
  readonly seals: boolean;
  readonly options: readonly Option[];
  readonly names: readonly string[];
  readonly opens: boolean;
  readonly set_uuid: string | null;
  /** The replica set to create from this database's data, if any. */
  readonly founds: StartRequest["set"];
  readonly logins: readonly ManagedLogin[] | null;
  /** New replication sources, or null to leave them unchanged. */
  readonly sources: readonly string[] | null;
  /** Whether the replication source is the primary, which must have all of this database's writes. */
  readonly follows: boolean;
  /** The primary's advertised address. Undefined outside a replica set. */
  readonly master: string | undefined;
  readonly master_uuid: string | undefined;
  /** Whether writes are acknowledged only once enough replicas have them. */
  readonly is_safe: boolean;
}

/** The desired configuration, validated and translated for Tarantool. */
interface Target {
  readonly options: readonly Option[];
  readonly logins: readonly ManagedLogin[];
  /** The other replicating members, primary first. */
  readonly sources: StartRequest["sources"];
  readonly isMaster: boolean;
}

/** Plans the first configuration of a process that has not loaded its data. Throws `CfgRefused`. */
export function planStart(self: TarantoolInstance, desired: DesiredEngineState): StartRequest {
  const { options, logins, sources, isMaster } = targetOf(self, desired);
  const { replicaSet } = desired;
  const listen = options.find(({ name }) => name === "listen")?.value as string | undefined;
  const others = options.filter(({ name }) => name !== "listen");
  return {
    uuid: self.uuid,
    listen: listen ?? self.listen,
    cfg: {
      ...fixedOptions(self.version),
      ...Object.fromEntries(others.map(({ name, value }) => [name, value])),
    },
    options: options.map(({ name }) => name),
    set: replicaSet && setOf(self, replicaSet, logins),
    sources,
    founds: isMaster && replicaSet?.exists !== true,
    is_safe: replicaSet?.promise === "safe",
  };
}

/** Plans the change to the desired configuration and names the settings that differ. Throws `CfgRefused`. */
export function planChange(
  self: TarantoolInstance,
  current: RunningState,
  desired: DesiredEngineState,
): { readonly change: ChangeRequest; readonly names: readonly string[] } {
  if (current.uuid !== self.uuid)
    throw new CfgRefused("instance_uuid", `the data directory belongs to another database, ${current.uuid}`);
  const { options, logins, sources, isMaster } = targetOf(self, desired);
  const { replicaSet } = desired;
  const needsFence = replicaSet !== null && !isMaster && !current.read_only;
  const opens = replicaSet === null && current.read_only;
  const takesWrites = opens || (!current.read_only && !needsFence);

  const isMoved = replicaSet !== null && replicaSet.uuid !== current.set_uuid;
  const createsSet = isMoved && isMaster && replicaSet.exists !== true;
  if (isMoved && !isMaster && !current.has_data)
    throw new Diverged("the replica was started outside this replica set, and has no data");
  if (isMoved && !createsSet && !(isMaster && takesWrites))
    throw new CfgRefused(
      "replicaset_uuid",
      `the replica has data of replica set ${current.set_uuid}; to join the new set, empty its data directory and restart it`,
    );

  const names = options.map(({ name }) => name);
  const isSafe = replicaSet?.promise === "safe";
  const removed = current.options.filter((name) => name !== "listen" && !names.includes(name));
  const setSize = (replicaSet?.peers.length ?? 0) + 1;
  const resetsQuorum =
    current.is_safe || removed.includes(QUORUM_OPTION) || isDefaultQuorumFormula(current.cfg[QUORUM_OPTION]);
  const targets: readonly Option[] = [
    ...Object.entries(fixedOptions(self.version)).map(([name, value]) => ({ name, value })),
    // A running Tarantool refuses to reset wal_mode, even where it has the default, but accepts the value that it has.
    ...removed.map((name) => ({ name, value: name === "wal_mode" ? "write" : null })),
    ...(names.includes("listen") ? [] : [{ name: "listen", value: self.listen }]),
    ...(names.includes(QUORUM_OPTION) || !(isSafe || resetsQuorum)
      ? []
      : [
          {
            name: QUORUM_OPTION,
            value: isSafe ? (replicaSet.quorum ?? majorityOf(setSize)) : defaultQuorum(self.version, setSize),
          },
        ]),
    ...options,
  ];
  const different = targets.filter(
    ({ name, value }) => value === null || removed.includes(name) || current.cfg[name] !== value,
  );
  const upstreams = isMaster ? sourcesOfPrimary(current, desired, sources) : sources.slice(0, 1);
  const uris = upstreams.map(({ uri }) => uri);
  const sourcesMatch =
    uris.toSorted().join(" ") === current.sources.toSorted().join(" ") && !needsReconnect(current);

  // A read-only database gets its users from the primary through replication.
  const loginNames = takesWrites ? changedLogins(current.logins, logins) : [];
  return {
    change: {
      seals: needsFence,
      options: different,
      names,
      opens,
      set_uuid: isMoved && !createsSet ? replicaSet.uuid : null,
      founds: createsSet ? setOf(self, replicaSet, logins) : null,
      logins: loginNames.length > 0 ? logins : null,
      sources: sourcesMatch ? null : uris,
      follows: !isMaster && uris.length > 0,
      master: replicaSet?.master.address,
      master_uuid: replicaSet?.master.uuid,
      is_safe: isSafe,
    },
    names: [
      ...different.map(({ name }) => name),
      ...(sourcesMatch ? [] : ["replication"]),
      ...loginNames,
      ...(isMoved ? ["replicaset_uuid"] : []),
      ...(isSafe === current.is_safe ? [] : ["promise"]),
      ...(needsFence || opens ? ["read_only"] : []),
    ],
  };
}

/**
 * Returns the sources that a new primary catches up from before it accepts writes. Afterwards there are none: writes
 * that it still lacks count as lost, and must not reappear among newer ones.
 */
function sourcesOfPrimary(
  { read_only: isReadOnly, position }: RunningState,
  { replicaSet }: DesiredEngineState,
  others: StartRequest["sources"],
): StartRequest["sources"] {
  const from = replicaSet?.from;
  const isCaughtUp = from === undefined || VCLOCK_COMPARATOR.reaches(formatPosition(position), from);
  const trusted = replicaSet?.peers.filter(({ uuid }) => replicaSet.inSync?.includes(uuid) ?? true) ?? [];
  return isReadOnly && !isCaughtUp
    ? others.filter((one) => trusted.some(({ address }) => address === one.address))
    : [];
}

/** Tarantool stops replication for good after some errors. Reconnecting helps unless the data conflicts. */
function needsReconnect(current: RunningState): boolean {
  return (
    conflictOf(current) === null && current.replication.some(({ upstream }) => upstream?.status === "stopped")
  );
}

function setOf(
  self: TarantoolInstance,
  set: DesiredSet,
  logins: readonly ManagedLogin[],
): NonNullable<StartRequest["set"]> {
  return { uuid: set.uuid, logins, members: othersOf(self, set).map(({ uuid }) => uuid) };
}

function targetOf(self: TarantoolInstance, desired: DesiredEngineState): Target {
  const { replicaSet, replUser } = desired;
  const ignored =
    replicaSet?.promise === "safe"
      ? optionsThatVoidSafe("tarantool", desired.cfg, majorityOf(replicaSet.peers.length + 1))
      : [];
  const cfg = Object.fromEntries(Object.entries(desired.cfg).filter(([name]) => !ignored.includes(name)));
  const options = checkOptions(
    { ...cfg, ...(desired.pausesCompaction && { checkpoint_interval: 0 }) },
    self.hostMemoryBytes,
  );
  const logins = desiredLogins(desired);
  if (replicaSet === null) return { options, logins, sources: [], isMaster: false };
  const others = othersOf(self, replicaSet);
  if (others.length > 0 && replUser === null)
    throw new CfgRefused("repl_user", "is required for replication");
  if (others.length > 0 && cfg["wal_mode"] === "none")
    throw new CfgRefused("wal_mode", "must not be `none`, because replication needs the write-ahead log");
  const sources =
    replUser === null
      ? []
      : others.map(({ address }) => ({ address, uri: replicationUri(replUser, address) }));
  return { options, logins, sources, isMaster: replicaSet.master.uuid === self.uuid };
}

function othersOf(self: TarantoolInstance, { master, peers }: DesiredSet): readonly Peer[] {
  const rest = peers.filter(({ uuid }) => uuid !== master.uuid);
  return [master, ...rest].filter(({ uuid }) => uuid !== self.uuid);
}
