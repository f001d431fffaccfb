import { expect, test } from "vitest";

import { mentioned } from "#test/support/manual/doc-commands.ts";

import { LONG, startProduction } from "./production-cluster.ts";

test("after a recovery, each workload starts once its data is back or given up", async () => {
  await using stack = new AsyncDisposableStack();
  const production = await startProduction(stack);
  const { on, store, starts, issuesOn } = production;
  await production.destroy();
  const [first, second] = [await production.addHost(), await production.addHost()];
  await Promise.all([first.start(), second.start()]);
  const output = await on(first, `muster recover ${store}`);
  await on(second, /muster join .*/.exec(output)?.[0] ?? "false");
  const waits = async () =>
    (await issuesOn(first)).flatMap(({ kind, summary }) => (kind === "workload_awaits_data" ? summary : []));

  await expect.poll(starts, LONG).toEqual(["clock"]);
  expect((await waits()).toSorted()).toEqual([
    "Instance audit waits for the database ledger",
    "Instance billing waits for the database shop",
    "Scaling group api waits for the database shop",
  ]);
  expect(await on(first, "muster instances start billing")).toContain("waits for the database shop");

  await on(first, "muster databases restore shop --force");
  await expect.poll(starts, LONG).toEqual(["api", "api", "billing", "clock"]);
  await on(first, mentioned("muster instances start NAME --without-data", { NAME: "audit" }));
  await expect.poll(starts, LONG).toEqual(["api", "api", "audit", "billing", "clock"]);
  expect(await waits()).toEqual([]);

  // The group's health policy has had all this time to replace the instance that lost its disk.
  await on(first, `${mentioned("muster scaling-groups recover NAME", { NAME: "farm" })} --force`);
  expect(await starts()).toEqual(["api", "api", "audit", "billing", "clock", "farm"]);
}, 600_000);
