import { expect, test } from "vitest";

import { assignmentOf, primaryRoleOf } from "#shared/databases/ha/desired-replication-role.ts";
import type { Event, Observation } from "#shared/databases/ha/step-types.ts";
import { INITIAL_STATE, step } from "#shared/databases/ha/step.ts";
import { SET, withReplicaSet } from "#test/support/fleet/replica-set-builder.ts";

function deepFreeze<T>(value: T): T {
  if (typeof value !== "object" || value === null) return value;
  for (const child of value instanceof Map ? value.values() : Object.values(value)) deepFreeze(child);
  return Object.freeze(value);
}

test("does not mutate its inputs from promotion to demotion", () => {
  const log = withReplicaSet(["a", "b"]);
  const set = { replicaset: SET, version: 1 };
  log.must({ type: "master.grant", ...set, term: 0, node: "a", position: null });
  const term = log.state.masters.get(SET)?.term ?? 0;
  const report = { position: '{"1":9}', takesWrites: true, replication: [] };
  const phases = new Set<string>();
  let state = INITIAL_STATE;
  let events: Event[] = [{ type: "started" }];
  let promoted: Observation["local"]["promoted"] = null;
  for (let nowMs = 0; nowMs < 4000; nowMs += 100) {
    if (nowMs === 3000) log.must({ type: "master.release", ...set, term, next: "b" });
    const registry = structuredClone(log.state);
    const observation: Observation = {
      nowMs,
      engine: "tarantool",
      isManaged: true,
      busyTimeoutMs: 30_000,
      promotesWithoutConfigure: false,
      registry,
      role: primaryRoleOf(registry, "a", "peer-1"),
      assignment: assignmentOf(registry, "a"),
      local: { uuid: "a", follows: { replicaset: SET, master: "a" }, applied: 1, promoted },
      otherOwner: () => null,
      hasGrantedFailsafeLease: false,
      resyncRequest: null,
      startDamage: null,
      events,
    };
    const decision = step(deepFreeze(state), deepFreeze(observation));
    // Freezing does not protect the entries of a Map.
    expect(registry).toEqual(structuredClone(log.state));
    state = decision.state;
    phases.add(state.phase);
    const values: Record<string, unknown> = {
      probe: report,
      queryPeer: report,
      acquireLease: { untilMs: nowMs + 3000, nextInMs: 500 },
      extendLease: promoted !== null,
      fence: report.position,
    };
    events = [];
    for (const action of decision.actions) {
      if (action.type === "submit") log.must(structuredClone(action.command));
      if (action.type === "promote") promoted = { replicaset: SET, term };
      events.push({ ...action, startedMs: nowMs, value: values[action.type] } as Event);
    }
  }
  expect([...phases]).toEqual(["promoting", "primary", "demoting", "replica"]);
});
