import { expect, test } from "vitest";

import { checkOptions } from "#agent/databases/engines/tarantool/options.ts";

const GIB = 1024 ** 3;
const check = (cfg: Record<string, unknown>) => checkOptions(cfg, 4 * GIB);

test("rejects values that would crash startup and accepts boundary values", () => {
  for (const [name, inside, outside] of [
    ["memtx_memory", [32 * 1024 ** 2, 4 * GIB], [32 * 1024 ** 2 - 1, 4 * GIB + 1, "64M", true]],
    ["memtx_max_tuple_size", [1024], [1023]],
    ["net_msg_max", [2, 2 ** 31 - 1], [1, 2 ** 31]],
  ] as const) {
    for (const value of inside) expect(check({ [name]: value })).toEqual([{ name, value }]);
    for (const value of outside)
      expect(() => check({ [name]: value })).toThrow(expect.objectContaining({ option: name }));
  }
});

test("rejects muster-managed options and deprecated aliases", () => {
  for (const name of ["replication", "read_only", "instance_uuid", "feedback_enabled", "dont_check"])
    expect(() => check({ [name]: true })).toThrow(`${name}: muster manages this option`);
  expect(() => check({ replication_source: "a" })).toThrow("was renamed; use replication");
  expect(() => check({ slab_alloc_arena: 0.1 })).toThrow("was renamed; use memtx_memory");
});

test("treats null and the empty string as unset", () => {
  expect(check({ readahead: null, custom_proc_title: "" })).toEqual([]);
});

test("converts a numeric `listen` port to a string", () => {
  expect(check({ listen: 3301 })).toEqual([{ name: "listen", value: "3301" }]);
});

test("orders irreversible options last", () => {
  const options = check({ vinyl_memory: 1, memtx_memory: GIB, readahead: 1 });
  expect(options.map(({ name }) => name)).toEqual(["readahead", "vinyl_memory", "memtx_memory"]);
});

test("does not pass `replica-priority` to Tarantool", () => {
  expect(check({ "replica-priority": 0, readahead: 16_320 })).toEqual([{ name: "readahead", value: 16_320 }]);
});
