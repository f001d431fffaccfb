import { once } from "node:events";
import { createServer } from "node:net";

import { expect, test } from "vitest";

import { InstalledEngines } from "#agent/databases/installed-engines.ts";
import { NODE_PORTS } from "#shared/databases/plans/port-allocation.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { LoopbackSubnet } from "#test/support/fleet/loopback-subnet.ts";
import { makeCluster, makeMember, RegistryLog } from "#test/support/registry-log.ts";

test("an allocated port that another program uses is reported until that program frees it", async () => {
  using subnet = await LoopbackSubnet.reserve();
  const [addr, port] = [subnet.address(1), NODE_PORTS.first];
  const log = new RegistryLog();
  log.must(makeCluster(makeMember(1, { addr, uuid: "x" })));
  log.must({ type: "zone.create", name: "zone" });
  log.must({ type: "node.register", uuid: "x", zone_id: 1, uri: `${addr}:${port}`, cfg: {} });
  const registry = { state: log.state, watch: () => new DisposableStack() };
  const deps = { clock: new FakeClock(), log: new RecordingLog(), registry, self: "peer-1" };
  using installed = new InstalledEngines(deps);
  {
    await using other = createServer().listen({ host: addr, port });
    await once(other, "listening");
    await installed.refresh(port);
    await installed.refresh();
    expect(installed.takenPorts).toContain(port);
  }
  await installed.refresh();
  expect(installed.takenPorts).not.toContain(port);
});
