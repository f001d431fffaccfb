import { vclockChecker, type Vclock } from "./response-schemas.ts";
import type { Position } from "#agent/databases/engines/engine-interface.ts";

/** Serializes a vector clock canonically, so that equal clocks give equal strings. */
export function formatPosition(vclock: Vclock): Position {
  const replicas = Object.entries(vclock).sort(([a], [b]) => Number(a) - Number(b));
  return JSON.stringify(Object.fromEntries(replicas));
}

export function parsePosition(position: Position): Vclock {
  const vclock: unknown = JSON.parse(position);
  if (!vclockChecker.Check(vclock))
    throw new TypeError("the replication position is not a valid Tarantool vclock");
  return vclock;
}
