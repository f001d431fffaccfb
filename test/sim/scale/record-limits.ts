import { jobCommand } from "#shared/jobs/job-spec.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { ENGINES_PER_HOST_MAX, NODES_MAX, REPLICA_SET_NODES_MAX } from "#shared/registry/limits.ts";
import { liveJobs } from "#shared/registry/queries/jobs.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { VERIFIER } from "#test/support/registry-log.ts";
import { LargeWorld, memberOf, peerOf } from "./large-world.ts";
import { range, type LimitCase } from "./limit-case.ts";

// The limits on records that one command each creates, updates and deletes.

type CommandFor = (n: number) => Command;

interface Records {
  readonly count: (state: RegistryState) => number;
  readonly hosts?: number;
  readonly before?: readonly Command[];
  readonly create: CommandFor;
  readonly updates?: readonly CommandFor[];
  readonly remove: CommandFor;
  readonly refusal?: RegExp;
}

function records({
  count: countIn,
  hosts = 1,
  before = [],
  create,
  updates = [],
  remove,
  ...more
}: Records): LimitCase {
  return () => {
    const world = new LargeWorld(hosts);
    for (const command of before) world.must(command);
    const count = () => countIn(world.state);
    const floor = count();
    const run = (numbers: readonly number[], ...commands: readonly CommandFor[]): void => {
      for (const n of numbers) for (const commandFor of commands) world.must(commandFor(n));
    };
    return {
      ...more,
      count,
      floor,
      growTo: (to) => run(range(count(), to), create),
      use: () => run(range(floor, count()), ...updates),
      clear: () => run(range(floor, count()).toReversed(), remove),
    };
  };
}

const DATABASE_HOSTS = Math.ceil((NODES_MAX + 1) / ENGINES_PER_HOST_MAX);
const ZONE: Command = { type: "zone.create", name: "default" };
const node: CommandFor = (n) => ({
  type: "node.register",
  uuid: `n${n}`,
  zone_id: 1,
  uri: `h:${n}`,
  cfg: {},
});
const replicas = (count: number) => ({
  uuid: "set",
  nodes: range(0, count).map((n) => ({ uuid: `n${n}`, master: n === 1 })),
});
const declared = (count: number, host = 1): Command => ({
  type: "member.update",
  peer: peerOf(host),
  engines: range(0, count).map((n) => ({
    uuid: `n${(host - 1) * count + n}`,
    name: `db${n}`,
    engine: "redis",
  })),
});
const service = (n: number, hosts: number[]): Command => ({
  type: "servicecluster.report",
  clusters: [{ name: `s${n}`, binary: "daemon", hosts }],
});
const task = (n: number, schedule: string): Command => ({
  type: "task.define",
  id: `t${n}`,
  name: `t${n}`,
  template: { image: "web", memory: 64, vcpus: 0 },
  schedule,
  timeZone: "UTC",
  timeoutS: 60,
});
/** A removed host's peer ID is never admitted again. */
let peers = 1;

export const RECORD_LIMITS = {
  Members: records({
    count: ({ members }) => members.size,
    create: () => ({ type: "member.add", member: memberOf((peers += 1)) }),
    updates: [
      (n) => ({ type: "member.activate", peer: peerOf(n) }),
      (n) => ({
        type: "member.assign_role",
        peer: peerOf(n),
        role: "drained",
        promote: true,
        leads: false,
        candidate: false,
        answers: true,
      }),
    ],
    remove: (n) => ({ type: "member.remove", peer: peerOf(n) }),
  }),
  "Registered database nodes": records({
    count: ({ nodes }) => nodes.size,
    hosts: DATABASE_HOSTS,
    before: [ZONE, ...range(0, DATABASE_HOSTS).map((host) => declared(ENGINES_PER_HOST_MAX, host))],
    create: node,
    updates: [(n) => ({ type: "node.update", uuid: `n${n}`, uri: `other:${n}` })],
    remove: (n) => ({ type: "node.unregister", uuid: `n${n}` }),
  }),
  "Replicas per replica set (Tarantool's limit)": records({
    count: ({ replicaSets }) => replicaSets.get("set")?.nodes.length ?? 0,
    before: [
      ZONE,
      declared(REPLICA_SET_NODES_MAX + 1),
      ...range(0, REPLICA_SET_NODES_MAX + 1).map(node),
      { type: "replicaset.create", ...replicas(1) },
    ],
    create: (n) => ({ type: "replicaset.add_node", uuid: "set", node: `n${n}` }),
    updates: [(n) => ({ type: "replicaset.set_master", uuid: "set", node: `n${n}` })],
    remove: (n) => ({ type: "replicaset.update", ...replicas(n - 1) }),
  }),
  "Databases declared per host": records({
    count: ({ members }) => members.get(peerOf(1))?.engines?.length ?? 0,
    create: declared,
    remove: (n) => declared(n - 1),
  }),
  "Service groups": records({
    count: ({ serviceClusters }) => serviceClusters.size,
    create: (n) => service(n, [1]),
    updates: [(n) => service(n, [1, 2])],
    remove: (n) => service(n, []),
  }),
  Tasks: records({
    count: ({ tasks }) => tasks.size,
    create: (n) => task(n, "@daily"),
    updates: [(n) => task(n, "@hourly"), (n) => ({ type: "run.request", kind: "task", owner: `t${n}` })],
    remove: (n) => ({ type: "task.remove", id: `t${n}` }),
  }),
  Zones: records({
    count: ({ zones }) => zones.size,
    create: (n) => ({ type: "zone.create", name: `z${n}` }),
    updates: [(id) => ({ type: "zone.rename", id, name: `zone${id}` })],
    remove: (id) => ({ type: "zone.delete", id }),
  }),
  "Host groups": records({
    count: ({ groups }) => groups.size,
    create: (n) => ({ type: "group.create", uuid: `g${n}`, name: `g${n}` }),
    updates: [(n) => ({ type: "group.update", uuid: `g${n}`, alloc_policy: "last_resort" })],
    remove: (n) => ({ type: "group.delete", uuid: `g${n}` }),
  }),
  Users: records({
    count: ({ users }) => users.size,
    create: (n) => ({ type: "user.create", name: `u${n}`, role: "viewer", verifier: VERIFIER }),
    updates: [(n) => ({ type: "user.update", name: `u${n}`, role: "operator" })],
    remove: (n) => ({ type: "user.delete", name: `u${n}` }),
  }),
  "Join tokens, including used ones": records({
    count: ({ tokens }) => tokens.size,
    create: (n) => ({
      type: "token.create",
      id: `t${n}`,
      keys: { stored_key: "a", server_key: "b" },
      ttl_ms: 60_000,
      created_by: "admin",
      note: "",
    }),
    remove: (n) => ({ type: "token.revoke", id: `t${n}` }),
  }),
  "Active jobs": records({
    count: (state) => liveJobs(state).length,
    create: () =>
      jobCommand(
        { ops: [{ name: "WAIT", params: {}, steps: [{ do: "pause", ms: 1000 }] }] },
        { name: "admin" },
      ),
    remove: (id) => ({ type: "job.cancel", id }),
    refusal: /queue/,
  }),
};
