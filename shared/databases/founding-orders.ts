import { Type, type Static, type TObject } from "typebox";

import type { Scene } from "#shared/instances/scene.ts";
import { failing, PLAN_MS_MAX, type InstanceWork } from "#shared/instances/steps.ts";
import type { JobWish } from "#shared/jobs/wish.ts";
import { REPLICA_SET_NODES_MAX } from "#shared/registry/limits.ts";
import { Uuid } from "#shared/registry/records/fields.ts";
import { changeSteps, SetChange } from "./changing.ts";
import { dissolveSteps, foundSteps, refused, scaleSteps, SetWish, type KnownSet } from "./founding.ts";
import { lockOf, restoring, RestoreWish } from "./orders.ts";
import { placesOf } from "./seats.ts";
import { switchSteps, SwitchWish } from "./switching.ts";
import { upgradeSteps, UpgradeWish } from "./upgrading.ts";

/** Schemas of the orders that act on a whole replica set, by name. */
export const DATABASE_ORDERS = {
  create_database: Type.Object({
    set: SetWish,
    /** The backup to restore into the new database. Leaders before level 4 ignore the field. */
    restore: Type.Optional(RestoreWish),
  }),
  scale_database: Type.Object({
    replicaset: Uuid,
    count: Type.Integer({ minimum: 1, maximum: REPLICA_SET_NODES_MAX }),
    /** Uuids to assign to new replicas. */
    uuids: Type.Array(Uuid, { maxItems: REPLICA_SET_NODES_MAX }),
    /** Replicas to replace because their hosts are permanently lost. */
    lost: Type.Optional(Type.Array(Uuid)),
  }),
  change_database: SetChange,
  switch_database: SwitchWish,
  upgrade_database: UpgradeWish,
  restore_database: RestoreWish,
  delete_database: Type.Object({ replicaset: Uuid }),
} satisfies Record<string, TObject>;

type What = keyof typeof DATABASE_ORDERS;
export type DatabaseOrder = {
  readonly [W in What]: { readonly what: W } & Static<(typeof DATABASE_ORDERS)[W]>;
}[What];

type Steps = JobWish["ops"][number]["steps"];

/** Returns the job for a database order, with optional steps before and after it. */
export function databaseWish(
  order: DatabaseOrder,
  name: string,
  { before = [], after = [] }: { readonly before?: Steps; readonly after?: Steps } = {},
): JobWish {
  const replicaset = order.what === "create_database" ? order.set.replicaset : order.replicaset;
  const steps = [...before, planned(order), ...after];
  const params =
    order.what === "change_database"
      ? { ...order, what: undefined, user: undefined, name }
      : { name, replicaset };
  return {
    ops: [{ name: order.what.toUpperCase(), params, steps }],
    locks: [lockOf(replicaset), lockOf(name.toLowerCase())],
  };
}

export function planned(order: DatabaseOrder): Steps[number] {
  return { do: "plan", order, timeout_ms: PLAN_MS_MAX };
}

export function databaseSteps(scene: Scene, order: DatabaseOrder): Pick<InstanceWork, "steps" | "log"> {
  if (order.what === "create_database")
    return foundSteps(
      scene,
      order.set,
      order.restore && planned({ what: "restore_database", ...order.restore }),
    );
  const { registry } = scene;
  const set = registry.replicaSets.get(order.replicaset);
  if (set === undefined)
    return failing({ kind: "replicaset_not_found", facts: { replicaset: order.replicaset } });
  const known = { set, places: placesOf(registry) };
  switch (order.what) {
    case "scale_database":
      return scaleSteps(scene, known, order);
    case "change_database": {
      const { what: _what, ...change } = order;
      return changeSteps(scene, known, change);
    }
    case "switch_database":
      return switchSteps(scene, known, order);
    case "upgrade_database":
      return upgradeSteps(scene, known, order);
    case "restore_database":
      return restoreSteps(scene, known, order);
    case "delete_database":
      return dissolveSteps(scene, known);
  }
}

function restoreSteps(
  { registry }: Scene,
  { set, places }: KnownSet,
  { backup, from }: Static<typeof RestoreWish>,
): Pick<InstanceWork, "steps" | "log"> {
  const node = registry.masters.get(set.uuid)?.node ?? set.master;
  const place = places.get(node);
  const steps = place === undefined ? [] : [restoring(place.peer, { node, backup, from })];
  return steps.length > 0 ? { steps, log: [] } : refused(`restore ${backup}`, "no host has the database");
}
