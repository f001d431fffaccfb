import { expect, vi } from "vitest";

import type { Login, DesiredEngineState } from "#agent/databases/engines/engine-interface.ts";
import type { TestTarantool } from "./tarantool-fixture.ts";
import { APPLICATION } from "#test/support/instances/application-login.ts";

export const LONG_MS = 30_000;
const REPLICATION: Login = { name: "copier", password: "copies" };
export const STANDALONE_SPEC: DesiredEngineState = {
  user: APPLICATION,
  replUser: REPLICATION,
  cfg: {},
  replicaSet: null,
};
export const SET = "cc6568a2-63ca-413d-8e39-704b20adb7ae";

/** Returns the configuration of `one` as a member of `set`, whose first node is the primary. */
export function memberSpec(
  one: TestTarantool,
  set: readonly [TestTarantool, ...TestTarantool[]],
): DesiredEngineState {
  const peers = set.filter((each) => each !== one).map(({ self }) => self);
  return { ...STANDALONE_SPEC, replicaSet: { uuid: SET, master: set[0].self, peers } };
}

export async function formReplicaSet(set: readonly [TestTarantool, ...TestTarantool[]]): Promise<void> {
  for (const each of set) await each.engine.configure(memberSpec(each, set));
  await set[0].engine.promote({ after: null, timeoutMs: LONG_MS });
  await set[0].write("formed", "yes");
  for (const each of set) await untilReplicated(each, "formed", "yes");
}

export function untilReplicated(at: TestTarantool, key: string, value: string): Promise<void> {
  return vi.waitFor(async () => expect(await at.read(key)).toBe(value), { timeout: LONG_MS });
}
