import { RegistryCluster } from "./registry-cluster-fixture.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { registrySuite, type RegistryHarness } from "#test/support/suites/registry.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";
import { makeCluster, RegistryLog } from "#test/support/registry-log.ts";

/** Thresholds low enough that a member that misses 30 entries needs a snapshot. */
const FREQUENT_SNAPSHOTS = { snapshotEntries: 10, logTailEntries: 2 };

/** Creates a harness for a real registry node with the given role in a cluster of `count` members. */
async function createHarness(
  count: number,
  role: ReturnType<Registry["status"]>["role"],
): Promise<RegistryHarness> {
  const replicas = await RegistryCluster.form(count, FREQUENT_SNAPSHOTS);
  const host = replicas.hosts.find(({ replica }) => replica.status().role === role);
  if (host === undefined) throw new Error(`there is no ${role} among ${count}`);
  const others = replicas.hosts.filter((other) => other !== host);
  return {
    registry: host.replica,
    wait: (promise) => replicas.wait(promise),
    loseQuorum: async () => {
      for (const other of others) await replicas.kill(other);
      await replicas.clock.until(() => host.replica.status().leader === null);
    },
    installSnapshot: async () => {
      const peers = others.map(({ peer }) => peer);
      replicas.mesh.cut([host.peer], peers);
      for (let n = 1; n <= 30; n += 1) await replicas.createZone(replicas.anyUp(host), `other-${n}`);
      replicas.mesh.heal();
      await replicas.settled();
    },
  };
}

registrySuite("Replica that leads", () => createHarness(3, "leader"));
registrySuite("Replica that follows", () => createHarness(3, "follower"));
registrySuite("Replica that learns", () => createHarness(4, "learner"));

registrySuite("LocalRegistry", async () => {
  const clock = new FakeClock();
  const registry = new LocalRegistry({ clock });
  await registry.submit(makeCluster(), { by: "agent" });
  return {
    registry,
    wait: async (promise) => {
      let open = true;
      const seen = promise.finally(() => (open = false));
      seen.catch(() => undefined);
      await clock.until(() => !open);
      return seen;
    },
    loseQuorum: async () => {
      registry.quorum = false;
    },
    installSnapshot: async () => {
      const other = new RegistryLog();
      other.must(makeCluster());
      for (const name of ["other-1", "other-2"]) other.must({ type: "zone.create", name });
      registry.replace(other.state);
    },
  };
});
