import { Type, type Static } from "typebox";

import { heardFrom, whyUnfit, type Scene } from "#shared/instances/scene.ts";
import { REPLICA_SET_NODES_MAX } from "#shared/registry/limits.ts";
import { Uuid } from "#shared/registry/records/fields.ts";
import type { RegisteredNode } from "#shared/registry/records/node.ts";
import { rank, whyExcluded } from "./candidates.ts";
import { refused, type KnownSet, type Plan } from "./founding.ts";
import { appliedSeats, priorityOf, type Place } from "./seats.ts";

// Plans a switchover: a requested change of primary, as opposed to a failover.

/** Host task that hands the primary role to a replica, and completes once that replica accepts writes. */
export const SWITCH = "databases.switch";

export const HandOver = Type.Object({
  replicaset: Uuid,
  /** The current primary. */
  node: Uuid,
  /** Candidates for the new primary, best first. */
  to: Type.Array(Uuid, { minItems: 1, maxItems: REPLICA_SET_NODES_MAX }),
});
export type HandOver = Readonly<Static<typeof HandOver>>;

export const SwitchWish = Type.Object({
  replicaset: Uuid,
  /** Switchover target: a host name, or a replica's uuid, name or `HOST:NAME`. Defaults to the best replica. */
  to: Type.Optional(Type.String({ minLength: 1, maxLength: 512 })),
  /** If there is no primary, promotes the target even if other replicas have newer data. */
  force: Type.Optional(Type.Literal(true)),
});

/** Switchover timeout, which covers the target catching up. */
const SWITCH_MS_MAX = 120_000;

interface Copy {
  readonly uuid: string;
  readonly off: boolean;
  readonly node: RegisteredNode;
  readonly place: Place | undefined;
}

export function copiesOf({ registry }: Scene, { set, places }: KnownSet): readonly Copy[] {
  return set.nodes.flatMap(({ uuid, off }) => {
    const node = registry.nodes.get(uuid);
    return node === undefined ? [] : [{ uuid, off, node, place: places.get(uuid) }];
  });
}

export function switchSteps(scene: Scene, known: KnownSet, { to, force }: Static<typeof SwitchWish>): Plan {
  const { set } = known;
  const name = set.name ?? set.uuid;
  const what = `switch ${name} to another copy`;
  const copies = copiesOf(scene, known);
  const writer = scene.registry.masters.get(set.uuid)?.node ?? null;
  const master = copies.find(({ uuid }) => uuid === writer);
  const host = master?.node.hostname ?? "";
  const asked = to === undefined ? null : copies.filter((copy) => isCalled(copy, to));
  if (asked?.length === 0)
    return refused(what, `${to} has no copy; ${copies.map(({ node }) => node.hostname).join(", ")} have one`);
  if (master === undefined) {
    const [chosen] = asked ?? [];
    if (chosen !== undefined && force === true) return goingOn(scene, set.uuid, chosen);
    return refused(
      what,
      `nobody takes its writes now; to go on with what one copy has, and lose what it lacks: muster databases switch ${name} --to HOST --force`,
    );
  }
  if (asked?.includes(master) === true)
    return { steps: [{ do: "answer", result: { host } }], log: [`${host} takes the writes already`] };
  const judged = (asked ?? copies.filter((copy) => copy !== master)).map((copy) => ({
    copy,
    reason: whyNot(scene, copy),
  }));
  if (judged.length === 0) return refused(what, "it has no other copy");
  const able = judged.flatMap(({ copy, reason }) => (reason === null ? [copy] : []));
  if (able.length === 0)
    return refused(
      what,
      judged.map(({ copy, reason }) => `the copy on ${copy.node.hostname} ${reason}`).join("; "),
    );
  const peer = master.place?.peer ?? "";
  if (heardFrom(scene, peer) === null)
    return refused(what, `${host}, which takes the writes, does not answer: ${afterLoss(scene)}`);
  // The primary's agent ranks again, with reports; older agents keep this order.
  const applied = appliedSeats(scene.registry, set.uuid);
  const order = rank(
    applied.seats.map((seat) => ({ ...seat, report: null })),
    applied,
    master.uuid,
  ).map(({ node }) => node);
  const best = able.map(({ uuid }) => uuid).toSorted((a, b) => order.indexOf(a) - order.indexOf(b));
  const params: HandOver = { replicaset: set.uuid, node: master.uuid, to: best };
  return {
    steps: [
      { do: "hosts", work: SWITCH, timeout_ms: SWITCH_MS_MAX, tasks: [{ peer, params: { ...params } }] },
    ],
    log: [],
  };
}

function afterLoss({ registry }: Scene): string {
  return registry.cluster?.settings.automaticFailover === false
    ? "let the copy with most data take them: muster cluster set --automatic-failover on"
    : "another copy takes them soon by itself";
}

export function mayLead(scene: Scene, copy: Copy): boolean {
  return whyNot(scene, copy) === null;
}

/** Plans the promotion of an operator-chosen replica. The leader grants it once no other node can write. */
function goingOn(scene: Scene, replicaset: string, { uuid, node, place }: Copy): Plan {
  const { hostname: host } = node;
  if (heardFrom(scene, place?.peer ?? "") === null)
    return refused(`let the copy on ${host} take the writes`, "its host does not answer");
  const commands = [
    { type: "replicaset.set_master", uuid: replicaset, node: uuid } as const,
    { type: "config.apply_set", uuid: replicaset } as const,
  ];
  const condition = { topic: "masters", id: replicaset, is: { field: "node", in: [uuid] } };
  return {
    steps: [
      { do: "commands", commands },
      { do: "until", conditions: [condition], timeout_ms: SWITCH_MS_MAX },
      { do: "answer", result: { host } },
    ],
    log: [`${host} goes on with what it has`],
  };
}

/** Returns why a replica cannot be promoted, phrased to follow its name, or null if it can. */
function whyNot(scene: Scene, { off, node, place }: Copy): string | null {
  if (off) return "is off";
  const host = scene.registry.members.get(place?.peer ?? "");
  if (place === undefined || host === undefined) return "is on no host";
  return whyUnfit(scene, host) ?? whyExcluded({ ...place, priority: priorityOf(node.cfg) });
}

function isCalled({ uuid, node: { hostname, name } }: Copy, text: string): boolean {
  const wanted = text.toLowerCase();
  return [uuid, hostname, name, `${hostname}:${name}`].some((one) => one.toLowerCase() === wanted);
}
