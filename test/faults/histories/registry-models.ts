import { isDeepStrictEqual } from "node:util";

import type { Action, Result } from "./history-format.ts";
import type { Model } from "./linearizability-checker.ts";

// Sequential models of the registry, independent of the code under test. Each covers only some actions, because a
// narrow model is cheaper to check and its failures are clearer.

type RegistryModel<State extends object | string | number> = Model<State, Action, Result>;

/** The allowed results of an action, each with the next state. An unknown outcome takes the first. */
type Transitions<State> = readonly (readonly [result: Result, next: State])[];

interface Zones {
  /** Id of the next zone. Ids are consecutive from 1 and never reused. */
  readonly next: number;
  /** Zone names by id, in ascending id order. */
  readonly names: ReadonlyMap<number, string>;
}

type Node = { readonly zone: number; readonly uri: string } | "unregistered";

interface Placement {
  readonly zones: Zones;
  /** Zone of each registered node. */
  readonly nodes: ReadonlyMap<string, number>;
}

const DONE: Result = { type: "done" };

/** Models zone ids as a counter: a creation that starts after another has completed gets a larger id. */
export const counterModel: RegistryModel<number> = {
  init: 0,
  step: (last, action, result) => {
    if (action.type !== "create_zone") return null;
    return choose([[{ type: "id", id: last + 1 }, last + 1]], result);
  },
  key: String,
  effect: () => "next id",
  isRead,
  describe,
};

/** Models zones alone: names are unique and listings exact. Does not check whether a zone is in use. */
export const zonesModel: RegistryModel<Zones> = {
  init: { next: 1, names: new Map() },
  step: (zones, action, result) => {
    const transitions = zonesAfter(zones, action);
    if (action.type === "delete_zone" && zones.names.has(action.zone)) {
      return choose([...transitions, [refusal("zone_in_use"), zones]], result);
    }
    return choose(transitions, result);
  },
  key: keyOfZones,
  isRead,
  describe,
};

/** Models a node's record as a register, empty while unregistered. Does not check that zones exist. */
export const nodeModel: RegistryModel<Node> = {
  init: "unregistered",
  step: (node, action, result) => choose(nodeAfter(node, action), result),
  key: (node) => JSON.stringify(node),
  isRead,
  describe,
};

/** Models zones with their nodes: a zone in use is never deleted, and no node enters a missing zone. */
export const placementModel: RegistryModel<Placement> = {
  init: { zones: zonesModel.init, nodes: new Map() },
  step: (placement, action, result) => choose(placementAfter(placement, action), result),
  key: ({ zones, nodes }) =>
    `${keyOfZones(zones)}|${[...nodes]
      .map(([node, zone]) => `${node} ${zone}`)
      .toSorted()
      .join(",")}`,
  isRead,
  describe,
};

/** Returns true for reads and for rejected writes, since neither changes the state. */
function isRead({ type }: Action, result: Result): boolean {
  return type === "read_zones" || type === "read_node" || result.type === "error";
}

function choose<State>(transitions: Transitions<State>, result: Result | undefined): State | null {
  const found = transitions.find(([would]) => result === undefined || sameResult(would, result));
  return found === undefined ? null : found[1];
}

function zonesAfter(zones: Zones, action: Action): Transitions<Zones> {
  const { next, names } = zones;
  if (action.type === "read_zones") {
    return [[{ type: "zones", zones: listOf(zones) }, zones]];
  }
  if (action.type === "create_zone") {
    if (names.values().some((name) => name === action.name)) return [[refusal("zone_exists"), zones]];
    const after = { next: next + 1, names: new Map(names).set(next, action.name) };
    return [[{ type: "id", id: next }, after]];
  }
  if (action.type === "delete_zone") {
    if (!names.has(action.zone)) return [[refusal("zone_not_found"), zones]];
    const left = new Map(names);
    left.delete(action.zone);
    return [[DONE, { next, names: left }]];
  }
  return [];
}

function nodeAfter(node: Node, action: Action): Transitions<Node> {
  const registered = node !== "unregistered";
  if (action.type === "read_node") return [[{ type: "node", node: registered ? node : null }, node]];
  if (action.type === "register_node") {
    if (registered) return [[refusal("node_already_registered"), node]];
    return [
      [DONE, { zone: action.zone, uri: action.uri }],
      [refusal("zone_not_found"), node],
    ];
  }
  if (!registered) return [[refusal("node_not_registered"), node]];
  if (action.type === "unregister_node") return [[DONE, "unregistered"]];
  if (action.type === "set_uri") return [[DONE, { ...node, uri: action.uri }]];
  if (action.type === "move_node") {
    return [
      [DONE, { ...node, zone: action.zone }],
      [refusal("zone_not_found"), node],
    ];
  }
  return [];
}

function placementAfter(placement: Placement, action: Action): Transitions<Placement> {
  const { zones, nodes } = placement;
  switch (action.type) {
    case "delete_zone":
      if (nodes.values().some((zone) => zone === action.zone)) return [[refusal("zone_in_use"), placement]];
      return withZones(placement, zonesAfter(zones, action));
    case "create_zone":
    case "read_zones":
      return withZones(placement, zonesAfter(zones, action));
    case "register_node":
      if (nodes.has(action.node)) return [[refusal("node_already_registered"), placement]];
      return [placeNode(placement, action)];
    case "move_node":
      if (!nodes.has(action.node)) return [[refusal("node_not_registered"), placement]];
      return [placeNode(placement, action)];
    case "unregister_node": {
      if (!nodes.has(action.node)) return [[refusal("node_not_registered"), placement]];
      const left = new Map(nodes);
      left.delete(action.node);
      return [[DONE, { zones, nodes: left }]];
    }
    case "read_node": {
      const zone = nodes.get(action.node);
      return [[{ type: "node", node: zone === undefined ? null : { zone, uri: "" } }, placement]];
    }
    case "set_uri":
      return [];
  }
}

function withZones(placement: Placement, transitions: Transitions<Zones>): Transitions<Placement> {
  return transitions.map(([result, zones]) => [
    result,
    zones === placement.zones ? placement : { zones, nodes: placement.nodes },
  ]);
}

function placeNode(
  placement: Placement,
  { node, zone }: { readonly node: string; readonly zone: number },
): readonly [Result, Placement] {
  const { zones, nodes } = placement;
  if (!zones.names.has(zone)) return [refusal("zone_not_found"), placement];
  return [DONE, { zones, nodes: new Map(nodes).set(node, zone) }];
}

function refusal(error: string): Result {
  return { type: "error", error };
}

/** Compares results, with a fast path for the most common case: zone lists that differ. */
function sameResult(a: Result, b: Result): boolean {
  if (a.type !== "zones" || b.type !== "zones") return isDeepStrictEqual(a, b);
  if (a.zones.length !== b.zones.length) return false;
  return a.zones.every(({ id, name }, place) => b.zones[place]?.id === id && b.zones[place].name === name);
}

/** Caches the zone list per state, because lists are read far more often than zones change. */
const lists = new WeakMap<Zones, { id: number; name: string }[]>();

function listOf(zones: Zones): { id: number; name: string }[] {
  const known = lists.get(zones);
  if (known !== undefined) return known;
  const list = [...zones.names].map(([id, name]) => ({ id, name }));
  lists.set(zones, list);
  return list;
}

function keyOfZones({ next, names }: Zones): string {
  return JSON.stringify([next, ...names]);
}

function describe(action: Action, result: Result | undefined): string {
  const { type, ...given } = action;
  const args = Object.values(given).join(", ");
  return `${type}(${args}) → ${result === undefined ? "no answer" : formatResult(result)}`;
}

function formatResult(result: Result): string {
  switch (result.type) {
    case "done":
      return "done";
    case "id":
      return `id ${result.id}`;
    case "zones":
      return `zones ${result.zones.map(({ id, name }) => `${id} ${name}`).join(", ")}`;
    case "node":
      return result.node === null ? "not registered" : `zone ${result.node.zone}, ${result.node.uri}`;
    case "error":
      return result.error;
  }
}
