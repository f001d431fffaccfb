import { expect, test, vi } from "vitest";

import type { EngineReport } from "#shared/model/engine-status.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { engineWith, FakeLocalState, startLoop } from "#test/support/fakes/database-loop-fixture.ts";
import { LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";
import { SET, withReplicaSet } from "#test/support/fleet/replica-set-builder.ts";

test.each([
  ["its uptime decreases", { uptimeS: 1 }],
  ["it reports divergence", { diverged: true }],
])("reconfigures an unmanaged database once when %s", async (_what, change) => {
  const clock = new FakeClock();
  const registry = new LocalRegistry({ clock });
  registry.replace(withReplicaSet(["a", "b"]).state);
  await registry.submit(
    { type: "master.grant", replicaset: SET, term: 0, node: "b", position: null, version: 1 },
    { by: "test" },
  );
  let report = { uptimeS: 100 };
  const configure = vi.fn<() => Promise<string[]>>(async () => []);
  await using loop = startLoop({
    clock,
    registry,
    setting: { engine: "tarantool", managed: false, workDir: "/srv/shop" },
    localState: new FakeLocalState({ follows: { replicaset: SET, master: "b" } }),
    engine: engineWith(clock, { configure, report: async () => report as EngineReport }),
  });
  await clock.advance(2000);
  expect(configure).toHaveBeenCalledOnce();
  report = { ...report, ...change };
  await clock.advance(5000);
  expect(configure).toHaveBeenCalledTimes(2);
  expect(loop.state.phase).toBe("replica");
});
