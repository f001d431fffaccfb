import { afterAll, beforeAll, describe, expect, test } from "vitest";

import { describeInstallations } from "#agent/databases/engines/postgres/describe-installations.ts";
import { extensionVersionIn } from "#shared/model/engine-installations.ts";
import { POSTGRES_OPTIONS } from "#shared/model/postgres-options.ts";
import { APPLICATION } from "#test/support/instances/application-login.ts";
import { PostgresReplica } from "./postgres-fixture.ts";

describe.each(["before it has data", "while it runs"])("a replica, %s,", (when) => {
  let one: PostgresReplica;
  beforeAll(async () => {
    one = await PostgresReplica.start();
    if (when === "while it runs")
      await one.engine.configure({ user: APPLICATION, replUser: null, cfg: {}, replicaSet: null });
  });
  afterAll(() => one[Symbol.asyncDispose]());

  test.each<[Record<string, unknown>, RegExp]>([
    [{ no_such_option: 1 }, /^no_such_option: unrecognized/],
    [{ work_mem: "plenty" }, /^work_mem: invalid value/],
    [{ work_mem: "4MB'\nfsync = 'off" }, /^work_mem: must be/],
    [{ FSYNC: false }, /^FSYNC: another value/],
    [{ "muster.other": 1 }, /muster sets this option/],
    [{ huge_pages: true }, /^huge_pages: must be try or off/],
    [{ superuser_reserved_connections: 0 }, /must be at least 5/],
    [{ wal_receiver_status_interval: "1ms" }, /must be at least 1s/],
    [
      { shared_preload_libraries: "auto_explain,absent" },
      /^shared_preload_libraries: the library absent is not/,
    ],
    [{ session_preload_libraries: "absent" }, /^session_preload_libraries: the library absent is not/],
    [{ shared_buffers: "600MB" }, /^memory: .* but the database has 512 MiB/],
    [{ max_connections: 100_000 }, /^memory: /],
    [{ max_connections: 9 }, /must be at least 10/],
    [{ superuser_reserved_connections: 100 }, /would not start: .*max_connections/],
    [{ min_wal_size: "2MB" }, /would not start: .*min_wal_size/],
  ])("refuses %j", async (cfg, reason) => {
    await expect(one.engine.validateOptions(cfg)).rejects.toThrow(reason);
  });

  test("accepts options that fit its memory, and those of a library", async () => {
    const cfg = {
      [POSTGRES_OPTIONS.memory]: 2 ** 30,
      shared_buffers: "600MB",
      shared_preload_libraries: "pg_stat_statements",
      session_preload_libraries: "auto_explain",
      "pg_stat_statements.max": 1000,
    };
    await expect(one.engine.validateOptions(cfg)).resolves.toBeUndefined();
  });
});

test("a host describes its installations briefly", async () => {
  const all = await describeInstallations();
  expect(all).not.toEqual([]);
  for (const one of all) {
    expect(one.collation).toMatch(/^glibc \d+\.\d+, ICU \d+, \w+$/);
    expect([extensionVersionIn(one, "pg_trgm"), extensionVersionIn(one, "absent")]).toEqual(["", null]);
    expect(one.extensions).not.toHaveProperty("pg_trgm");
  }
});
