import type { Fields, Reply } from "./resp-encoder.ts";
import { findSetByName, type AdvertisedSet } from "./advertised-sets.ts";

/** An agent, as presented to Sentinel clients. */
export interface SentinelNode {
  /** The host's uuid. */
  readonly id: string;
  readonly host: string;
  readonly port: string;
}

export interface ReplicaCondition {
  /** Whether the replica is receiving data from its primary. */
  readonly isLinked: boolean;
  /** Replication offset in bytes. */
  readonly offset: number;
}

/** The cluster state from which Sentinel replies are built. */
export interface SentinelView {
  readonly sets: readonly AdvertisedSet[];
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

type Subcommand = (view: SentinelView, set: AdvertisedSet) => Reply;

/** SENTINEL subcommands that take a replica set name. */
const SET_SUBCOMMANDS: Readonly<Record<string, Subcommand>> = {
  "get-master-addr-by-name": (_view, { master: { host, port } }) => [host, port],
  master: primaryFields,
  replicas: replicaFields,
  slaves: replicaFields,
  sentinels: ({ others }) =>
    others.map(({ id, host, port }) =>
      stringFields({ name: id, ip: host, port, runid: id, flags: "sentinel" }),
    ),
  ckquorum: ({ others }) => ({
    status: `OK ${others.length + 1} usable Sentinels. Quorum and failover authorization can be reached`,
  }),
};

/** Implements the read-only subcommands of "High availability with Redis Sentinel". Changes go through muster. */
export function sentinelCommand([word = "", name]: readonly string[], view: SentinelView): Reply {
  const subcommand = word.toLowerCase();
  if (subcommand === "masters") return view.sets.map((set) => primaryFields(view, set));
  if (subcommand === "myid") return view.self.id;
  const known = Object.hasOwn(SET_SUBCOMMANDS, subcommand) ? SET_SUBCOMMANDS[subcommand] : undefined;
  if (known === undefined)
    return { error: `ERR unknown subcommand '${word}': change replica sets with \`muster replicasets\`` };
  if (name === undefined)
    return { error: `ERR wrong number of arguments for 'sentinel|${subcommand}' command` };
  const set = findSetByName(view.sets, name);
  if (set !== undefined) return known(view, set);
  return subcommand === "get-master-addr-by-name" ? null : { error: "ERR No such master with that name" };
}

export function sentinelInfoLines({ sets, others }: SentinelView): readonly string[] {
  return [
    `sentinel_masters:${sets.length}`,
    "sentinel_tilt:0",
    "sentinel_running_scripts:0",
    "sentinel_scripts_queue_length:0",
    ...sets.map((set, at) => {
      const { name, master, replicas } = set;
      const status = isHealthy(set) ? "ok" : set.takesWrites ? "sdown" : "odown";
      const counts = `slaves=${replicas.length},sentinels=${others.length + 1}`;
      return `master${at}:name=${name},status=${status},address=${master.host}:${master.port},${counts}`;
    }),
  ];
}

function isHealthy({ master, takesWrites }: AdvertisedSet): boolean {
  return takesWrites && master.isUp;
}

function primaryFields({ others, quorum }: SentinelView, set: AdvertisedSet): Fields {
  const { name, master, replicas, epoch } = set;
  const down = isHealthy(set) ? "" : set.takesWrites ? "s_down," : "s_down,o_down,";
  return stringFields({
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

function replicaFields(
  { conditionOf }: SentinelView,
  { master, replicas }: AdvertisedSet,
): readonly Fields[] {
  return replicas.map((node) => {
    const condition = conditionOf(node.uuid);
    const isLinked = node.isUp && master.isUp && condition?.isLinked !== false;
    return stringFields({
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
function stringFields(values: Readonly<Record<string, string | number>>): Fields {
  return { fields: Object.entries(values).map(([name, value]) => [name, String(value)]) };
}
