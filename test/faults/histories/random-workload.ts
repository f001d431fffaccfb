import type { Prng } from "#shared/lib/prng.ts";

import type { ClientRequest } from "./request-attempt.ts";
import type { Action } from "./history-format.ts";

/** The state from which a client chooses its next request. */
interface ClientState {
  readonly client: number;
  /** The client's request counter, used to generate unique names and values. */
  readonly count: number;
  /** Highest log index that the client has seen. */
  readonly index: number;
  /** Ids of the zones that clients operate on. Never empty. */
  readonly zones: readonly number[];
  /** The nodes that clients operate on. The first always stays registered. */
  readonly nodes: readonly [string, ...string[]];
}

/** Probability of each action, in percent. */
const ACTION_WEIGHTS: readonly (readonly [number, Action["type"], "write" | "linearizable" | "any"])[] = [
  [12, "create_zone", "write"],
  [12, "delete_zone", "write"],
  [8, "register_node", "write"],
  [6, "unregister_node", "write"],
  [6, "move_node", "write"],
  [14, "set_uri", "write"],
  [8, "read_zones", "linearizable"],
  [16, "read_node", "linearizable"],
  [8, "read_zones", "any"],
  [10, "read_node", "any"],
];
const TOTAL_WEIGHT = ACTION_WEIGHTS.reduce((sum, [weight]) => sum + weight, 0);

/**
 * Picks a client's next request. Half the writes have an idempotency key, and about a third of the non-linearizable
 * reads set `min_index` to the client's latest index.
 */
export function randomRequest(prng: Prng, state: ClientState): ClientRequest {
  const [type, how] = randomType(prng);
  const action = randomAction(prng, type, state);
  if (how === "write") {
    return { action, read: null, key: prng.chance(0.5) ? `${state.client}-${state.count}` : null };
  }
  if (how === "linearizable")
    return { action, read: { consistency: "linearizable", min_index: 0 }, key: null };
  const consistency = prng.chance(0.3) ? "stale" : "default";
  return { action, read: { consistency, min_index: prng.chance(0.3) ? state.index : 0 }, key: null };
}

function randomType(prng: Prng): readonly [Action["type"], "write" | "linearizable" | "any"] {
  let left = prng.below(TOTAL_WEIGHT);
  for (const [weight, type, how] of ACTION_WEIGHTS) {
    if (left < weight) return [type, how];
    left -= weight;
  }
  return ["read_zones", "linearizable"];
}

function randomAction(
  prng: Prng,
  type: Action["type"],
  { client, count, zones, nodes }: ClientState,
): Action {
  const unique = `${client}-${count}`;
  const node = prng.pick(nodes);
  const zone = prng.pick(zones);
  switch (type) {
    case "create_zone":
      return { type, name: unique };
    case "delete_zone":
      return { type, zone };
    case "register_node":
      return { type, node, zone, uri: unique };
    case "unregister_node":
      return nodes.length === 1 || node === nodes[0] ? { type: "move_node", node, zone } : { type, node };
    case "move_node":
      return { type, node, zone };
    case "set_uri":
      return { type, node, uri: unique };
    case "read_node":
      return { type, node };
    case "read_zones":
      return { type };
  }
}
