import { expect, test } from "vitest";

import type { ManifestDiff } from "#shared/contract/manifest.ts";
import { RunningDatabases } from "#test/support/running-databases.ts";

test("`--prune` deletes databases in the order of their creation", async () => {
  await using running = await RunningDatabases.start();
  const id = "00000000-0000-4000-8000-000000000000";
  await running.stageSet("newest", { id, engine: "redis", replicas: 1, fields: { copies: 1 } });
  await running.submit({ type: "config.apply" });
  const body = { manifest: { databases: {} }, prune: true };
  const { changes } = (await running.call("POST /muster/v1/manifest/diff", body)).json<ManifestDiff>();
  expect(changes.map(({ name }) => name)).toEqual(["shop", "cache", "users", "newest"]);
});
