import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterEach, beforeEach, expect, test } from "vitest";

import { ServiceClusterController } from "#agent/controllers/service-clusters.ts";
import { MembershipDriver } from "#agent/cluster/membership/swim-driver.ts";
import { Services } from "#agent/services/service-manager.ts";
import { Prng } from "#shared/lib/prng.ts";
import { serviceClusters } from "#shared/services/service-cluster-views.ts";
import { parseService, type ServiceSetting } from "#shared/services/service-config.ts";
import { seedFacts } from "#test/support/fakes/fake-api.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { FakeMesh } from "#test/support/fakes/fake-mesh.ts";
import { LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { makeCluster, makeMember } from "#test/support/registry-log.ts";

// Verifies that 1,000 stable services cause no log writes or gossip, and that a state change propagates promptly. Runs
// membership and services of 20 agents on an in-memory mesh with the leader's registry, and counts messages.

const HOSTS = 20;
const SERVICES_EACH = 50;

const DAEMONS = Array.from(
  { length: SERVICES_EACH },
  (_, n) =>
    parseService({ binary: `daemon-${n}`, cluster: "farm", check: { heartbeat: true } }) as ServiceSetting,
);

let dir: string;
const stack = { current: new AsyncDisposableStack() };
beforeEach(() => {
  dir = mkdtempSync(join(tmpdir(), "muster-farm-"));
  stack.current = new AsyncDisposableStack();
});
afterEach(async () => {
  await stack.current.disposeAsync();
  rmSync(dir, { recursive: true });
});

async function createCluster() {
  const clock = new FakeClock();
  const log = new RecordingLog();
  const registry = new LocalRegistry();
  const mesh = new FakeMesh({ clock });
  const prng = new Prng(1);
  const members = Array.from({ length: HOSTS }, (_, n) => makeMember(n + 1));
  const submit = (command: Parameters<LocalRegistry["submit"]>[0]) =>
    registry.submit(command, { by: "agent" });
  const [first, ...others] = members as [(typeof members)[0]];
  await submit(makeCluster(first));
  for (const member of others) await submit({ type: "member.add", member });

  const hosts = await Promise.all(
    members.map(async ({ peer, name }) => {
      const transport = mesh.join(peer);
      const membership = new MembershipDriver(
        { transport, clock, log, random: () => prng.next() },
        { starts: 1 },
      );
      membership.start();
      stack.current.defer(() => membership.stop());
      const dataDir = mkdtempSync(join(dir, "host-"));
      const services = await Services.open(
        { registry, engines: { of: async () => [] }, clock, log, self: peer },
        { dataDir, uuid: peer, configured: DAEMONS, engines: () => [], silentMs: 60_000 },
      );
      stack.current.use(services);
      const publish = (): void =>
        membership.publish({
          peer,
          name,
          facts: seedFacts(),
          apiUrls: [],
          meshAddrs: [],
          services: services.reports(),
        });
      publish();
      stack.current.use(services.onChange(publish));
      services.start();
      return { membership, services };
    }),
  );
  for (const { membership } of hosts) membership.replicas(members);
  const [leader] = hosts as [(typeof hosts)[0]];
  const controller = new ServiceClusterController({ registry, membership: leader.membership, log });
  stack.current.use(
    clock.every(200, () =>
      controller.run({ state: registry.state, nowMs: clock.monotonicMs(), alive: new Set() }),
    ),
  );
  const pulls: string[] = [];
  mesh.filter = ({ name }) => {
    if (name.startsWith("facts.")) pulls.push(name);
    return true;
  };
  /** Sends a passing heartbeat for every service every 20 s for the given number of minutes. */
  const sendHeartbeats = async (minutes: number): Promise<void> => {
    for (let turn = 0; turn < minutes * 3; turn += 1) {
      for (const { services } of hosts)
        for (let n = 0; n < SERVICES_EACH; n += 1)
          services.heartbeat(`daemon-${n}`, { state: "pass", output: `turn ${turn}` });
      await clock.advance(20_000);
    }
  };
  /** Returns the service clusters as seen by the last host. */
  const clusters = () => serviceClusters(registry.state, (hosts.at(-1) ?? leader).membership, clock.now());
  return { clock, registry, hosts, live: sendHeartbeats, pulls, clusters };
}

test("1,000 stable services cause no log writes or gossip, and a failure propagates within 2 s", async () => {
  const { clock, registry, hosts, live: sendHeartbeats, pulls, clusters } = await createCluster();
  await sendHeartbeats(1);
  const own = (name: string) => clusters().find((cluster) => cluster.binary === name);
  expect(clusters()).toHaveLength(SERVICES_EACH + 1);
  expect(clusters().every(({ numHosts, numDownHosts }) => numHosts === HOSTS && numDownHosts === 0)).toBe(
    true,
  );

  const { index } = registry.state;
  pulls.length = 0;
  await sendHeartbeats(5);
  expect(pulls).toEqual([]);
  expect(own("daemon-7")).toMatchObject({ state: "up", lastHeartbeat: clock.now() });

  hosts[3]?.services.heartbeat("daemon-7", { state: "fail", output: "broken" });
  await clock.until(() => own("daemon-7")?.numDownHosts === 1, 2000);
  hosts[3]?.services.heartbeat("daemon-7", { state: "pass", output: "" });
  await clock.until(() => own("daemon-7")?.numDownHosts === 0, 2000);
  expect(registry.state.index).toBe(index);
});
