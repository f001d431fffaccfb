import { randomBytes } from "node:crypto";
import { mkdtemp, open, readFile, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterEach, beforeEach, expect, test, vi } from "vitest";

import { catchUp } from "#agent/instances/replication/resync.ts";
import { DiskFile } from "#agent/instances/replication/disk-file.ts";
import { claimDisks } from "#agent/instances/replication/writer-history.ts";
import { OPEN, WRITE } from "#agent/instances/replication/protocol.ts";
import { ReplicationSecondary } from "#agent/instances/replication/secondary.ts";
import { InstanceStorage } from "#agent/instances/storage/instance-storage.ts";
import type { ByteSource } from "#agent/ports/mesh-transport.ts";
import { BLOCK_BYTES } from "#shared/instances/block-ranges.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { FakeMesh } from "#test/support/fakes/fake-mesh.ts";
import { makeInstanceSpec, withHosts } from "#test/support/instances/instance-builders.ts";
import { vmReplicas } from "#agent/instances/replication/vm-replicas.ts";

// Tests both sides of a disk replica's catch-up on real files. See test/e2e/instances/vm-disk-replication.test.ts for tests with QEMU.

const uuid = "i-1";
const [A, B] = ["peer-1", "peer-2"];
const WRITERS = [{ term: 1, host: "host-1" }];
const OPTIONS = { timeoutMs: 1000, signal: new AbortController().signal };
let directory: string;

beforeEach(async () => {
  directory = await mkdtemp(join(tmpdir(), "muster-replica-"));
  // The real `DiskFile.written` requires qemu-img.
  vi.spyOn(DiskFile.prototype, "written").mockResolvedValue([[0, 4]]);
});
afterEach(() => rm(directory, { recursive: true }));

async function createFixture() {
  const log = withHosts(3);
  const disk = { uuid: "d-1", name: null, size: 1 };
  const spec = makeInstanceSpec(1, { kind: "vm", disk_template: "drbd", disks: [disk] });
  log.must({ type: "instance.create", ...spec, nics: [], host: A, secondary: B });
  const currentInstance = () => log.state.instances.get(uuid) as Instance;
  const epoch = () => currentInstance().replica?.epoch ?? 0;
  /** Registry commands that the secondary host receives only through a read barrier. */
  const missedCommands: Command[] = [];
  const mesh = new FakeMesh({ clock: new FakeClock() });
  const [primary, stranger] = [mesh.join(A), mesh.join("peer-3")];
  const storage = new InstanceStorage({ local: join(directory, "second"), shared: null });
  const driver = {
    kill: async () => undefined,
    inspect: async () => ({ state: "absent" }) as const,
    serveReplica: async () => 1,
  };
  new ReplicationSecondary({
    registry: {
      state: log.state,
      readBarrier: async () => {
        for (const command of missedCommands.splice(0)) log.must(command);
        return log.state.index;
      },
    },
    transport: mesh.join(B),
    stores: [vmReplicas({ registry: log, self: B, driver, storage, runExclusive: (_uuid, work) => work() })],
  }).serve();
  const write = (session: string, blocks: number[], source: ByteSource, from = primary) =>
    WRITE.call(
      from,
      B,
      { uuid, session, disk: disk.uuid, blocks, ticket: from.streams.offer(B, source).ticket },
      OPTIONS,
    );
  const openSession = (writers = WRITERS, from = primary) =>
    OPEN.call(from, B, { uuid, epoch: epoch(), writers, key: null }, OPTIONS);
  const [own, replica] = [join(directory, "own"), storage.pathsOf(currentInstance()).disks[0]?.path ?? ""];
  await writeFile(own, randomBytes(4 * BLOCK_BYTES));
  /** Runs a catch-up of the replica. `before` simulates guest activity after a block was read, and before it is written. */
  const copy = async (before?: () => Promise<void>) => {
    const opened = await openSession();
    const guest = { isStill: false };
    const whilePaused = async (work: () => Promise<unknown>) => {
      guest.isStill = true;
      await work();
    };
    await catchUp({
      disks: [{ ...disk, path: own }],
      opened,
      mirror: before ? { changesOf: async () => null, drain: async () => undefined, whilePaused } : null,
      request: (rpc, body) =>
        rpc.call(primary, B, { ...body, uuid, session: opened.session } as never, OPTIONS),
      offer: (source) =>
        primary.streams.offer(B, async function* (signal) {
          for await (const block of source(signal)) {
            if (!guest.isStill) await before?.();
            yield block;
          }
        }),
      progress: { all: 0, compared: 0, sent: 0 },
    });
    log.must({ type: "instance.caught_up", uuid, epoch: epoch(), state: "mirrored" });
    return opened;
  };
  const fallBehind = () => log.must({ type: "instance.behind", uuid, host: A, epoch: epoch() });
  const areDisksEqual = async () => (await readFile(own)).equals(await readFile(replica));
  return {
    log,
    now: currentInstance,
    unheard: missedCommands,
    write,
    stranger,
    opening: openSession,
    copy,
    fallBehind,
    areTwins: areDisksEqual,
    own,
    replica,
  };
}

test("disks converge even if every copied block overwrites a newer guest write", async () => {
  const { copy, areTwins: areDisksEqual, own, replica } = await createFixture();
  await copy(async () => {
    const data = randomBytes(512);
    for (const path of [own, replica]) {
      await using file = await open(path, "r+");
      await file.write(data, 0, 512, BLOCK_BYTES);
    }
  });
  expect(await areDisksEqual()).toBe(true);
});

test("a replica accepts writes only while behind, from the instance's host, in the latest session", async () => {
  const {
    write,
    stranger,
    opening: openSession,
    copy,
    fallBehind,
    areTwins: areDisksEqual,
  } = await createFixture();
  const block = () => [randomBytes(BLOCK_BYTES)];
  await expect(openSession(WRITERS, stranger)).rejects.toThrow(
    "the host or the replica has changed in the registry",
  );
  const first = await openSession();
  const last = await copy();
  for (const { session } of [first, last])
    await expect(write(session, [0], block)).rejects.toThrow("must be restarted");
  await expect(openSession()).rejects.toThrow("the host or the replica has changed in the registry");
  fallBehind();
  const { session } = await openSession();
  await expect(write(session, [0], block, stranger)).rejects.toThrow("host or the replica has changed");
  await expect(write(session, [], block)).rejects.toThrow("more data");
  await expect(write(session, [0], () => [randomBytes(BLOCK_BYTES - 1)])).rejects.toThrow("less data");
  await expect(write(session, [4], block)).rejects.toThrow("beyond the end");
  expect(await areDisksEqual()).toBe(true);
});

test("does not reinitialize a replica when both hosts have stale state after a restart", async () => {
  const { now: currentInstance, unheard: missedCommands, opening: openSession } = await createFixture();
  missedCommands.push({
    type: "instance.caught_up",
    uuid,
    epoch: currentInstance().replica?.epoch ?? 0,
    state: "equal",
  });
  await expect(openSession()).rejects.toThrow("the host or the replica has changed in the registry");
});

test("reports a replica with a lost disk as incomplete until it has caught up", async () => {
  const { opening: openSession, copy, fallBehind, areTwins: areDisksEqual, replica } = await createFixture();
  await copy();
  fallBehind();
  expect((await openSession()).wasWhole).toBe(true);
  await rm(replica);
  expect([(await openSession()).wasWhole, (await copy()).wasWhole, await areDisksEqual()]).toEqual([
    false,
    false,
    true,
  ]);
});

test("preserves diverged writes on a replica until reinitialization is requested", async () => {
  const { log, opening: openSession, copy, fallBehind, areTwins: areDisksEqual } = await createFixture();
  await copy();
  fallBehind();
  const others = [{ term: 2, host: "host-3" }];
  await expect(openSession(others)).rejects.toThrow("the replica has writes from host-1");
  expect(await areDisksEqual()).toBe(true);
  log.must({ type: "instance.mirror", uuid, to: B });
  expect((await openSession(others)).wasWhole).toBe(false);
});

test("a host with stale state cannot claim disks taken over in a later term", async () => {
  const { log, now: currentInstance } = await createFixture();
  const { index } = log.state;
  await claimDisks(directory, currentInstance(), log.state);
  await claimDisks(
    directory,
    { ...currentInstance(), host: B, term: index + 5 },
    { ...log.state, index: index + 5 },
  );
  await expect(claimDisks(directory, currentInstance(), log.state)).rejects.toThrow(/taken over by .*2/);
  expect(await claimDisks(directory, { ...currentInstance(), uuid: "imported" }, log.state)).toHaveLength(1);
});
