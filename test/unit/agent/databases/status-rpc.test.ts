import { expect, test } from "vitest";

import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import { MeshEngineReports } from "#agent/databases/status-rpc.ts";
import type { EngineStatus } from "#shared/model/engine-status.ts";
import { ENGINES_PER_HOST_MAX } from "#shared/registry/limits.ts";
import { FakeMesh } from "#test/support/fakes/fake-mesh.ts";

const STATUS: EngineStatus = { uuid: "a", applied: 3, error: null, report: null };

function connectedPair(): readonly [MeshEngineReports, MeshEngineReports] {
  const mesh = new FakeMesh({ clock: new SystemClock() });
  const [here, there] = ["here", "there"].map((id) => new MeshEngineReports({ transport: mesh.join(id) }));
  return [here, there] as [MeshEngineReports, MeshEngineReports];
}

test("serves local database reports and fetches remote ones", async () => {
  const [here, there] = connectedPair();
  expect(await here.of("there")).toEqual([]);
  const serving = there.serve(async () => [STATUS]);
  expect(await here.of("there")).toEqual([STATUS]);
  expect(await there.of("there")).toEqual([STATUS]);
  expect(await here.of("here")).toEqual([]);
  serving[Symbol.dispose]();
  expect(await here.of("there")).toEqual([]);
  await expect(here.of("elsewhere")).rejects.toMatchObject({ kind: "peer_unreachable" });
});

test.each([
  ["is malformed", [{ ...STATUS, applied: "3" }]],
  ["is too long", Array.from({ length: ENGINES_PER_HOST_MAX + 1 }, () => STATUS)],
  ["has an overlong string", [{ ...STATUS, error: "x".repeat(5000) }]],
])("rejects a response that %s", async (_, engines) => {
  const [here, there] = connectedPair();
  there.serve(async () => engines as EngineStatus[]);
  await expect(here.of("there")).rejects.toMatchObject({ kind: "peer_refused" });
});

test("names the requested database, so that its host need not query the others", async () => {
  const [here, there] = connectedPair();
  there.serve(async (node) => [{ ...STATUS, uuid: node ?? "all" }]);
  expect(
    [...(await here.of("there", "b")), ...(await there.of("there", "c"))].map(({ uuid }) => uuid),
  ).toEqual(["b", "c"]);
});
