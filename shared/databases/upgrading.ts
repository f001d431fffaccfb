import { Type, type Static } from "typebox";

import { heardFrom, type Scene } from "#shared/instances/scene.ts";
import { PLAN_MS_MAX } from "#shared/instances/steps.ts";
import type { StepWish } from "#shared/jobs/wish.ts";
import { REPLICA_SET_NODES_MAX } from "#shared/registry/limits.ts";
import { Uuid } from "#shared/registry/records/fields.ts";
import { refused, type KnownSet, type Plan } from "./founding.ts";
import { majorityOf } from "./quorum.ts";
import { copiesOf, mayLead } from "./switching.ts";

// The copies of a database start anew with the program that is installed on their hosts: replicas first, and whoever takes the writes once another one does.

/** By these names an agent restarts a copy whose program is older than the one that is installed, and has the new one take over what older ones have left. */
export const UPGRADE = "databases.upgrade";
export const COMPLETE = "databases.complete_upgrade";

const Nodes = Type.Array(Uuid, { maxItems: REPLICA_SET_NODES_MAX });

export const UpgradeWish = Type.Object({
  replicaset: Uuid,
  /** Those are restarted, too, that run the newest program already. */
  restart: Type.Optional(Type.Literal(true)),
  /** Copies whose turn it was. */
  done: Type.Optional(Nodes),
});
export type UpgradeWish = Readonly<Static<typeof UpgradeWish>>;

/** What the host of a copy is told. */
export const CopyUpgrade = Type.Object({
  replicaset: Uuid,
  node: Uuid,
  restart: Type.Boolean(),
  /** Who may take the writes if this one does. */
  to: Nodes,
  /** For the job's log, if the replica is restarted: why writes stop meanwhile. */
  warning: Type.Optional(Type.String()),
});
export type CopyUpgrade = Readonly<Static<typeof CopyUpgrade>>;

/** Longest that a copy may take to load its data. Milliseconds. */
const LOAD_MS_MAX = 3_600_000;

export function upgradeSteps(scene: Scene, known: KnownSet, { restart, done = [] }: UpgradeWish): Plan {
  const { uuid: replicaset, name = replicaset } = known.set;
  const all = copiesOf(scene, known);
  const writer = scene.registry.masters.get(replicaset)?.node ?? null;
  const reachable = all.flatMap((copy) => {
    const peer = copy.place?.peer ?? "";
    return heardFrom(scene, peer) === null ? [] : [{ ...copy, peer }];
  });
  if (reachable.length === 0) return refused(`upgrade the database ${name}`, "none of its hosts answers");
  const left = reachable.filter(({ uuid }) => !done.includes(uuid));
  const replicas = left.filter(({ uuid }) => uuid !== writer);
  const next = replicas.length > 0 ? replicas : left;
  const warning = whyWritesStop(scene, known, reachable);
  const steps = next.map(({ uuid: node, peer }): StepWish => {
    const to = all.filter((copy) => copy.uuid !== node && mayLead(scene, copy)).map(({ uuid }) => uuid);
    const params: CopyUpgrade = {
      replicaset,
      node,
      restart: restart === true,
      to,
      ...(warning !== null && { warning }),
    };
    return { do: "hosts", work: UPGRADE, timeout_ms: LOAD_MS_MAX, tasks: [{ peer, params: { ...params } }] };
  });
  const away = done.length > 0 ? [] : all.filter((copy) => !reachable.some(({ uuid }) => uuid === copy.uuid));
  const log = away.map(({ node }) => `${node.hostname} does not answer: its copy stays as it is`);
  if (left.length > next.length) {
    // Who takes the writes may be another one by then.
    const order = {
      what: "upgrade_database",
      replicaset,
      ...(restart === true && { restart }),
      done: [...done, ...next.map(({ uuid }) => uuid)],
    };
    return { steps: [...steps, { do: "plan", order, timeout_ms: PLAN_MS_MAX }], log };
  }
  const tasks = reachable.map(({ uuid: node, peer }) => ({ peer, params: { node } }));
  return {
    steps: [
      ...steps,
      { do: "hosts", work: COMPLETE, timeout_ms: LOAD_MS_MAX, tasks },
      { do: "answer", result: { replicaset, name } },
    ],
    log,
  };
}

/** Why the database takes no writes while one of the reachable replicas restarts; null: it takes them. */
function whyWritesStop(
  scene: Scene,
  { set }: KnownSet,
  reachable: ReturnType<typeof copiesOf>,
): string | null {
  const head = `Database ${set.name ?? set.uuid} takes no writes while`;
  const primary = scene.registry.masters.get(set.uuid)?.node ?? set.master;
  const available = reachable.filter(({ off }) => !off).length;
  const quorum = majorityOf(set.nodes.filter(({ off }) => !off).length);
  if (set.promise === "safe" && quorum > 1 && available <= quorum)
    return `${head} a replica restarts and loads its data: safe needs ${quorum} replicas, and ${available} are available. Add a replica first to avoid this.`;
  if (reachable.some((copy) => copy.uuid !== primary && mayLead(scene, copy))) return null;
  return `${head} its primary restarts and loads its data: no replica can take over.`;
}
