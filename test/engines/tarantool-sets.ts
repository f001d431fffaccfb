import { expect, vi } from "vitest";

import type { Login, WantedEngine } from "#agent/databases/engines/engine.ts";
import type { TestTarantool } from "./tarantool-process.ts";
import { APPLICATION } from "#test/support/application.ts";

export const LONG_MS = 30_000;
const REPLICATION: Login = { name: "copier", password: "copies" };
export const ALONE: WantedEngine = { user: APPLICATION, replUser: REPLICATION, cfg: {}, replicaSet: null };
export const SET = "cc6568a2-63ca-413d-8e39-704b20adb7ae";

/** Returns the configuration of `one` as a member of `set`, whose first node is the primary. */
export function inSet(one: TestTarantool, set: readonly [TestTarantool, ...TestTarantool[]]): WantedEngine {
  const peers = set.filter((each) => each !== one).map(({ self }) => self);
  return { ...ALONE, replicaSet: { uuid: SET, master: set[0].self, peers } };
}

export async function form(set: readonly [TestTarantool, ...TestTarantool[]]): Promise<void> {
  for (const each of set) await each.engine.configure(inSet(each, set));
  await set[0].engine.promote({ after: null, timeoutMs: LONG_MS });
  await set[0].write("formed", "yes");
  for (const each of set) await arrives(each, "formed", "yes");
}

export function arrives(at: TestTarantool, key: string, value: string): Promise<void> {
  return vi.waitFor(async () => expect(await at.read(key)).toBe(value), { timeout: LONG_MS });
}
