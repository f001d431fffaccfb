import { forecast, type HostReports } from "#shared/planner/data-loss-forecast.ts";
import { possibleMoves } from "#shared/planner/host-workloads.ts";
import { jobSpecOf } from "#shared/jobs/operation-plan.ts";
import { hostLoad } from "#shared/registry/queries/host-load.ts";
import { type LargeWorld, many, peerOf } from "./large-world.ts";
import { act, createScripted, updateScripted } from "./senlin-actions.ts";

// The changes whose cost the tests count and the benchmark times. They run in this order, on one cluster.

export const WEB = { image: "web", memory: "128M" };
const INSTANCES_PER_HOST = 20;

/** Creates one scaling group of 20 instances for each host. */
export function fill(world: LargeWorld): Promise<void> {
  return world.apply({
    scaling_groups: many(world.state.members.size, "g", { ...WEB, size: INSTANCES_PER_HOST }),
  });
}

const group = (size: number, more: object = {}) => ({ scaling_groups: { big: { ...WEB, size, ...more } } });

/** `size` is that of the changed scaling group. */
export const CHANGES: Readonly<Record<string, (world: LargeWorld, size: number) => unknown>> = {
  "plan a new group": (world, size) => world.plan(group(size)),
  "create it": (world, size) => world.apply(group(size)),
  "plan its replacement in place": (world, size) =>
    world.plan(group(size, { memory: "129M", update: { surge: false } })),
  "roll it out": (world, size) => world.apply(group(size, { memory: "130M" })),
  "plan a drain": (world) => {
    const job = jobSpecOf(world.inSlices(possibleMoves(world.view, peerOf(2))));
    return world.inSlices(forecast(world.planning, { job }, {} as HostReports));
  },
  "drain a host": (world) => world.drain(2),
  "lose a host": (world) => {
    world.membership.setLiveness(peerOf(3), "dead");
    return world.until(() => hostLoad(world.state, peerOf(3)).count === 0);
  },
  "scale the group to zero": (world) => world.apply(group(0, { memory: "130M" })),
  "create a Senlin cluster": createScripted,
  "update it": (world) => updateScripted(world),
  "delete it": (world) => act(world, { what: "delete", isForced: false }),
  "create single instances, a tenth as many": (world, size) =>
    world.apply({ instances: many(size / 10, "one", WEB) }),
};
