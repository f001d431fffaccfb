import { describe, expect, test } from "vitest";

import { rehashAll } from "#shared/registry/state-hash.ts";
import { decodeState, encodeState } from "#shared/registry/snapshot-codec.ts";
import type { RegistryState } from "#shared/registry/state.ts";

import { RegistryCluster, type Host } from "#test/unit/agent/cluster/registry/registry-cluster-fixture.ts";

const MINUTE = 60_000;
/** Low thresholds, so that every host takes a snapshot early. */
const FREQUENT_SNAPSHOTS = { snapshotEntries: 20, logTailEntries: 5 };

async function createCluster(options = {}): Promise<RegistryCluster> {
  const replicas = await RegistryCluster.form(4, options);
  for (let n = 1; n <= 30; n += 1) await replicas.createZone(replicas.host(1), `z${n}`);
  await replicas.settled();
  return replicas;
}

function follower(replicas: RegistryCluster): Host {
  const host = replicas.up.find((other) => other !== replicas.leader);
  if (host === undefined) throw new Error("there is no follower");
  return host;
}

const quarantines = (host: Host): number => host.log.matching("is in quarantine").length;
const statesMatch = (replicas: RegistryCluster): boolean => new Set(replicas.registries()).size === 1;

/** Corrupts a record in memory without going through a reducer, as a bug or bit flip would. */
function damage(host: Host): void {
  (host.replica.state as RegistryState).zones.set(7, { id: 7, name: "damaged" });
}

/** Replaces the host's snapshot with one that has a valid hash but differs from the replicated state. */
function damageSnapshot(host: Host): void {
  const { snapshot } = host.disk.visible;
  if (snapshot === null) throw new Error("there is no snapshot yet");
  const state = decodeState(Buffer.from(snapshot.body).toString());
  state.zones.set(7, { id: 7, name: "damaged" });
  rehashAll(state);
  host.disk.visible.snapshot = { ...snapshot, body: Buffer.from(encodeState(state)) };
  host.disk.durable.snapshot = host.disk.visible.snapshot;
}

describe("an agent with diverged state", () => {
  test("detects a record corrupted in memory and fetches its peers' state", async () => {
    const replicas = await createCluster();
    const host = follower(replicas);
    damage(host);
    expect(statesMatch(replicas)).toBe(false);
    await replicas.clock.until(() => statesMatch(replicas), MINUTE);
    expect(quarantines(host)).toBe(1);
    await replicas.createZone(host, "after");
    await replicas.settled();
    expect(statesMatch(replicas)).toBe(true);
    expect(host.replica.status()).toMatchObject({ halted: null, quarantined: false });
  });

  test("detects a wrong snapshot by comparing with peers, and the repair survives a restart", async () => {
    const replicas = await createCluster(FREQUENT_SNAPSHOTS);
    const host = follower(replicas);
    await replicas.kill(host);
    damageSnapshot(host);
    await replicas.restart(host);
    expect(host.replica.state.zones.get(7)?.name).toBe("damaged");
    await replicas.clock.until(() => host.replica.state.zones.get(7)?.name === "z7", MINUTE);
    await replicas.clock.until(() => !host.replica.status().quarantined, MINUTE);
    await replicas.kill(host);
    await replicas.restart(host);
    await replicas.settled();
    expect(host.replica.state.zones.get(7)?.name).toBe("z7");
    expect(statesMatch(replicas)).toBe(true);
    expect(replicas.hosts.map(quarantines).reduce((sum, count) => sum + count)).toBe(1);
  });

  test("gives up leadership and adopts its peers' state", async () => {
    const replicas = await createCluster(FREQUENT_SNAPSHOTS);
    const { leader } = replicas;
    if (leader === null) throw new Error("nobody leads");
    damage(leader);
    await replicas.clock.until(() => quarantines(leader) === 1, MINUTE);
    await replicas.clock.until(() => replicas.leader !== leader, MINUTE);
    await replicas.clock.until(() => statesMatch(replicas), MINUTE);
    await replicas.createZone(leader, "after");
  });

  test("rejects writes and linearizable reads until repaired", async () => {
    const replicas = await createCluster();
    const host = follower(replicas);
    damage(host);
    for (const other of replicas.hosts) if (other !== host) replicas.mesh.leave(other.peer);
    await replicas.clock.until(() => host.replica.status().quarantined, MINUTE);
    await expect(replicas.createZone(host, "no")).rejects.toMatchObject({ kind: "quorum_lost" });
    await expect(replicas.wait(host.replica.readBarrier({ timeoutMs: 1000 }))).rejects.toMatchObject({
      kind: "quorum_lost",
    });
    expect(host.replica.status().halted).toContain("zones/7");
  });

  test("converges under continuous writes", async () => {
    const replicas = await createCluster(FREQUENT_SNAPSHOTS);
    const host = follower(replicas);
    const writer = replicas.up.find((other) => other !== host) ?? host;
    damage(host);
    let n = 0;
    await replicas.clock.until(
      () => {
        n += 1;
        void writer.replica.submit({ type: "zone.create", name: `w${n}` }, { by: "admin" });
        return quarantines(host) === 1 && !host.replica.status().quarantined;
      },
      MINUTE,
      100,
    );
    await replicas.settled();
    expect(statesMatch(replicas)).toBe(true);
  });
});

test("agents with identical state are not quarantined", async () => {
  const replicas = await createCluster(FREQUENT_SNAPSHOTS);
  await replicas.clock.advance(2 * MINUTE);
  expect(replicas.hosts.map(quarantines)).toEqual([0, 0, 0, 0]);
  expect(replicas.hosts.flatMap(({ log }) => log.matching("could not be compared"))).toEqual([]);
});
