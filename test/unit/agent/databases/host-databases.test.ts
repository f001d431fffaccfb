import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { expect, test } from "vitest";

import { PortProbeRpc } from "#agent/databases/ha/port-probe-rpc.ts";
import { FailsafeLeaseRpc } from "#agent/databases/ha/failsafe-lease-rpc.ts";
import { MeshEngineReports } from "#agent/databases/status-rpc.ts";
import { Databases } from "#agent/databases/host-databases.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { LeaseManager } from "#agent/host/supervision/lease-manager.ts";
import { uptimeMs } from "#agent/host/supervision/uptime.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { FakeMesh } from "#test/support/fakes/fake-mesh.ts";
import { LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { makeMember } from "#test/support/registry-log.ts";
import { withReplicaSet } from "#test/support/fleet/replica-set-builder.ts";
import { DUMP_TRANSFER_STUB } from "#test/support/fakes/images-and-secrets-stub.ts";

test("rejects two databases with the same uuid on one host and names both", async () => {
  const dataDir = mkdtempSync(join(tmpdir(), "muster-databases-"));
  using _end = { [Symbol.dispose]: () => rmSync(dataDir, { recursive: true }) };
  const engines = ["tnt1", "tnt2"].map((name, at) => {
    const workDir = join(dataDir, name);
    mkdirSync(workDir);
    const head = "SNAP\n0.13\nVersion: 2.6.0\nInstance: 77b4d161-58b5-4fed-823e-b0d64a8992d9\n";
    writeFileSync(join(workDir, "00000000000000000003.snap"), head);
    const listen = { address: "127.0.0.1", port: 3301 + at };
    return { engine: "tarantool", name, uuid: null, workDir, listen, command: null, managed: true } as const;
  });
  const clock = new FakeClock();
  const registry = new LocalRegistry();
  const transport = new FakeMesh({ clock }).join("peer-1");
  const meshClients = {
    reports: new MeshEngineReports({ transport }),
    failsafeLeases: new FailsafeLeaseRpc({ transport }),
    portProbes: new PortProbeRpc({ transport, registry }),
  };
  const leaseManager = new LeaseManager({ registry, uptimeMs });
  const deps = {
    registry,
    leaseManager,
    self: "peer-1",
    ...DUMP_TRANSFER_STUB,
    ...meshClients,
    clock,
    log: new RecordingLog(),
  };
  await expect(Databases.open(deps, { dataDir, meshListen: [], engines })).rejects.toThrow(
    /^engines: tnt1 and tnt2 have the same uuid; .*empty the duplicate/,
  );
  const [first] = engines;
  const { declared } = await Databases.open(deps, {
    dataDir,
    meshListen: [],
    engines: first === undefined ? [] : [first],
  });
  expect(declared).toEqual([
    { uuid: "77b4d161-58b5-4fed-823e-b0d64a8992d9", name: "tnt1", engine: "tarantool" },
  ]);
});

test.each(["a change", "a snapshot"])(
  "a host that lost its local state recovers its database uuids from %s",
  async (how) => {
    const dataDir = mkdtempSync(join(tmpdir(), "muster-databases-"));
    using _end = { [Symbol.dispose]: () => rmSync(dataDir, { recursive: true }) };
    const engines = ["cache", "queue"].map((name, at) => {
      const listen = { address: "127.0.0.1", port: 1 + at };
      const workDir = join(dataDir, name);
      return {
        engine: "tarantool",
        name,
        uuid: null,
        workDir,
        listen,
        command: null,
        managed: false,
      } as const;
    });
    const clock = new FakeClock();
    const registry = new LocalRegistry();
    registry.replace(withReplicaSet(["a", "b", "c"]).state);
    const transport = new FakeMesh({ clock }).join("peer-9");
    const meshClients = {
      reports: new MeshEngineReports({ transport }),
      failsafeLeases: new FailsafeLeaseRpc({ transport }),
      portProbes: new PortProbeRpc({ transport, registry }),
    };
    const leaseManager = new LeaseManager({ registry, uptimeMs });
    const deps = {
      registry,
      leaseManager,
      self: "peer-9",
      ...DUMP_TRANSFER_STUB,
      ...meshClients,
      clock,
      log: new RecordingLog(),
    };
    await using databases = await Databases.open(deps, { dataDir, meshListen: [], engines });
    const [cache, queue] = databases.declared;
    await databases.start();
    const inherited = databases.hasInherited;
    const member = makeMember(9);
    await registry.submit({ type: "member.add", member }, { by: "agent" });
    expect(databases.declared).toEqual([cache, queue]);
    const known = { uuid: "from-before", name: "cache", engine: "tarantool" } as const;
    const update: Command = { type: "member.update", peer: "peer-9", engines: [known] };
    if (how === "a snapshot") registry.applyAsSnapshot(update);
    else await registry.submit(update, { by: "agent" });
    expect(databases.declared).toEqual([known, queue]);
    await inherited;
    await using next = await Databases.open(deps, { dataDir, meshListen: [], engines });
    expect(next.declared).toEqual([known, queue]);
  },
);
