import { expect, test } from "vitest";

import { parseInfo, reportOf } from "#agent/databases/engines/redis/parse-info.ts";

test("reports `valkey_version` instead of `redis_version` for Valkey", () => {
  const info = parseInfo(
    ["redis_version:7.2.4", "server_name:valkey", "valkey_version:8.0.1", "role:master"].join("\r\n"),
  );
  const known = { uuid: "a", configured: true, fenced: false, peers: [] };
  expect(reportOf(info, known)).toMatchObject({ version: "8.0.1", takesWrites: true });
});
