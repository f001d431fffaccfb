import type { Fields, Reply } from "./reply.ts";
import { setCalled, type WatchedSet } from "./watched-sets.ts";

/** An agent, as presented to Sentinel clients. */
export interface SentinelNode {
  /** The host's uuid. */
  readonly id: string;
  readonly host: string;
  readonly port: string;
}

/** A replica's replication status. */
export interface ReplicaCondition {
  /** Whether the replica is receiving data from its primary. */
  readonly isLinked: boolean;
  /** Replication offset in bytes. */
  readonly offset: number;
}

/** The cluster state from which Sentinel replies are built. */
export interface Watch {
  readonly sets: readonly WatchedSet[];
  readonly self: SentinelNode;
  /** All other live agents that serve the Sentinel protocol. */
  readonly others: readonly SentinelNode[];
  /** Returns a replica's last reported status, or null if there is none yet. */
  readonly conditionOf: (uuid: string) => ReplicaCondition | null;
  /** Number of agents that must agree on a new primary. */
  readonly quorum: number;
  /** The muster version. */
  readonly version: string;
}

type Subcommand = (watch: Watch, set: WatchedSet) => Reply;

/** SENTINEL subcommands that take a replica set name. */
const OF_SET: Readonly<Record<string, Subcommand>> = {
  "get-master-addr-by-name": (_watch, { master: { host, port } }) => [host, port],
  master: masterFields,
  replicas: replicaFields,
  slaves: replicaFields,
  sentinels: ({ others }) =>
    others.map(({ id, host, port }) => texts({ name: id, ip: host, port, runid: id, flags: "sentinel" })),
  ckquorum: ({ others }) => ({
    status: `OK ${others.length + 1} usable Sentinels. Quorum and failover authorization can be reached`,
  }),
};

/** Implements the read-only subcommands of "High availability with Redis Sentinel". Changes go through muster. */
export function sentinelCommand([word = "", name]: readonly string[], watch: Watch): Reply {
  const subcommand = word.toLowerCase();
  if (subcommand === "masters") return watch.sets.map((set) => masterFields(watch, set));
  if (subcommand === "myid") return watch.self.id;
  const known = Object.hasOwn(OF_SET, subcommand) ? OF_SET[subcommand] : undefined;
  if (known === undefined)
    return { error: `ERR unknown subcommand '${word}': replica sets are changed with muster replicasets` };
  if (name === undefined)
    return { error: `ERR wrong number of arguments for 'sentinel|${subcommand}' command` };
  const set = setCalled(watch.sets, name);
  if (set !== undefined) return known(watch, set);
  return subcommand === "get-master-addr-by-name" ? null : { error: "ERR No such master with that name" };
}

/** Returns the lines of the Sentinel section of `INFO`. */
export function aboutSentinels({ sets, others }: Watch): readonly string[] {
  return [
    `sentinel_masters:${sets.length}`,
    "sentinel_tilt:0",
    "sentinel_running_scripts:0",
    "sentinel_scripts_queue_length:0",
    ...sets.map((set, at) => {
      const { name, master, replicas } = set;
      const status = isWell(set) ? "ok" : set.takesWrites ? "sdown" : "odown";
      const counts = `slaves=${replicas.length},sentinels=${others.length + 1}`;
      return `master${at}:name=${name},status=${status},address=${master.host}:${master.port},${counts}`;
    }),
  ];
}

function isWell({ master, takesWrites }: WatchedSet): boolean {
  return takesWrites && master.isUp;
}

function masterFields({ others, quorum }: Watch, set: WatchedSet): Fields {
  const { name, master, replicas, epoch } = set;
  const down = isWell(set) ? "" : set.takesWrites ? "s_down," : "s_down,o_down,";
  return texts({
    name,
    ip: master.host,
    port: master.port,
    runid: master.uuid,
    flags: `${down}master`,
    "role-reported": "master",
    "config-epoch": epoch,
    "num-slaves": replicas.length,
    "num-other-sentinels": others.length,
    quorum,
  });
}

function replicaFields({ conditionOf }: Watch, { master, replicas }: WatchedSet): readonly Fields[] {
  return replicas.map((node) => {
    const condition = conditionOf(node.uuid);
    const isLinked = node.isUp && master.isUp && condition?.isLinked !== false;
    return texts({
      name: `${node.host}:${node.port}`,
      ip: node.host,
      port: node.port,
      runid: node.uuid,
      flags: node.isUp ? "slave" : "s_down,slave,disconnected",
      "role-reported": "slave",
      "master-link-status": isLinked ? "ok" : "err",
      "master-host": master.host,
      "master-port": master.port,
      "slave-priority": node.priority,
      "slave-repl-offset": condition?.offset ?? 0,
    });
  });
}

/** Field order matters: Predis reads by position, so name, ip, port, runid and flags must come first. */
function texts(values: Readonly<Record<string, string | number>>): Fields {
  return { fields: Object.entries(values).map(([name, value]) => [name, String(value)]) };
}
