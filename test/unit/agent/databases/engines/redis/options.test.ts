import { describe, expect, test } from "vitest";

import { CfgRefused } from "#agent/databases/engines/engine-interface.ts";
import { optionsOf, planOptions } from "#agent/databases/engines/redis/options.ts";

describe("the operator's options", () => {
  test("are normalized to current Redis names and value formats", () => {
    const cfg = { MaxMemory: 1024, appendonly: true, save: [3600, 1], "min-slaves-to-write": "1" };
    expect(optionsOf(cfg)).toEqual({
      maxmemory: "1024",
      appendonly: "yes",
      save: "3600 1",
      "min-replicas-to-write": "1",
    });
  });

  test.each<[string, unknown]>([
    ["max*", 1],
    ["", 1],
    ["maxmemory", null],
    ["maxmemory", { bytes: 1 }],
    ["min-replicas-to-write", 2_147_483_647],
    ["min-replicas-to-write", "many"],
    ["min-replicas-max-lag", 0],
  ])("%s: %j is refused", (option, value) => {
    expect(() => optionsOf({ [option]: value })).toThrow(expect.objectContaining({ option }));
  });
});

describe("plan", () => {
  test("changes differing options and records the original values of all desired ones", () => {
    const plan = planOptions({ hz: "20", timeout: "0" }, {}, { hz: "10", timeout: "0" });
    expect(plan).toEqual({
      changes: [{ name: "hz", from: "10", to: "20" }],
      former: { hz: "10", timeout: "0" },
    });
  });

  test("restores and stops tracking options that are no longer desired", () => {
    const plan = planOptions({ hz: "30" }, { hz: "10", timeout: "0" }, { hz: "20", timeout: "5" });
    expect(plan).toEqual({
      changes: [
        { name: "hz", from: "20", to: "30" },
        { name: "timeout", from: "5", to: "0" },
      ],
      former: { hz: "10" },
    });
  });

  test("rejects an unknown option and drops a tracked one that Redis no longer has", () => {
    expect(() => planOptions({ gone: "1" }, {}, {})).toThrow(CfgRefused);
    expect(() => planOptions({ constructor: "1" }, {}, {})).toThrow(CfgRefused);
    expect(planOptions({}, { gone: "1" }, {})).toEqual({ changes: [], former: {} });
  });

  test("accepts a driver-managed option only with its current value", () => {
    const current = { port: "6379", "replica-read-only": "yes" };
    expect(planOptions({ port: "6379", "replica-read-only": "yes" }, {}, current).changes).toEqual([]);
    expect(() => planOptions({ port: "6380" }, {}, current)).toThrow(
      "the address of a running database is fixed",
    );
    expect(() => planOptions({ "replica-read-only": "no" }, {}, current)).toThrow(
      "only the primary may accept writes",
    );
  });
});
