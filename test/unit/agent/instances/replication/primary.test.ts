import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setImmediate } from "node:timers/promises";

import { describe, expect, onTestFinished, test } from "vitest";

import type { DiskMirror } from "#agent/instances/drivers/qemu/disk-mirror.ts";
import { ReplicationPrimary } from "#agent/instances/replication/primary.ts";
import type { Submitted } from "#agent/ports/registry.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { FakeStreams } from "#test/support/fakes/fake-streams.ts";
import { makeInstanceSpec, withHosts } from "#test/support/instances/instance-builders.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";

const uuid = "i-1";

/** A guest with this QEMU status, whose replica is up to date according to the registry. */
async function setUp(status: string) {
  const directory = await mkdtemp(join(tmpdir(), "muster-primary-"));
  onTestFinished(() => rm(directory, { recursive: true }));
  const log = withHosts(3);
  const disks = [{ uuid: "d-1", name: null, size: 1 }];
  const spec = makeInstanceSpec(1, { kind: "vm", disk_template: "drbd", disks });
  log.must({ type: "instance.create", ...spec, nics: [], host: "peer-1", secondary: "peer-2" });
  const instance = () => log.state.instances.get(uuid) as Instance;
  const epoch = instance().replica?.epoch ?? 0;
  const isStarting = status === "prelaunch";
  log.must({ type: "instance.caught_up", uuid, epoch, state: isStarting ? "equal" : "mirrored" });

  const events: string[] = [];
  const hooks = { beforeCommit: (): void => {} };
  const mirror: Partial<DiskMirror> = {
    listen: () => {},
    attachment: async () => (isStarting ? null : { epoch, port: 0 }),
    status: async () => status,
    disks: async () => [{ uuid: "d-1", slot: 0, size: 1 }],
    disconnect: async () => {},
    track: async () => void events.push("track changes"),
    detach: async () => void events.push("detach"),
    resume: async () => void events.push("resume"),
  };
  const submit = async <C extends Command>(command: C) => {
    // A caller that does not await the commit runs ahead of it.
    await setImmediate();
    hooks.beforeCommit();
    const { result } = log.apply(command);
    if (result?.ok === true) events.push(`commit ${command.type}`);
    return { index: log.state.index, result } as Submitted<C>;
  };
  const primary = new ReplicationPrimary(
    {
      registry: { state: log.state, submit, readBarrier: async () => log.state.index },
      transport: { self: "peer-1", streams: new FakeStreams(), request: () => expect.unreachable() },
      clock: new FakeClock(),
      log: new RecordingLog(),
      driver: { inspect: async () => ({ state: "up" }) as never, mirrorOf: async () => mirror as DiskMirror },
      storage: { directoryOf: () => directory, pathsOf: () => expect.unreachable() },
    },
    uuid,
    () => {},
  );
  return { log, instance, events, hooks, reconcile: () => primary.detachIfNeeded(instance()) };
}

describe.each([
  ["lost its disk replica", "io-error"],
  ["is starting", "prelaunch"],
])("a guest that %s", (_, status) => {
  test("writes alone only after instance.behind is committed", async () => {
    const { reconcile, events, instance } = await setUp(status);
    await reconcile();
    expect(events).toEqual(["track changes", "commit instance.behind", "detach", "resume"]);
    expect(instance().replica?.state).toBe("behind");
  });

  test("stays paused until the registry has a quorum again", async () => {
    const { reconcile, events, hooks } = await setUp(status);
    hooks.beforeCommit = () => {
      throw new Error("no quorum");
    };
    await expect(reconcile()).rejects.toThrow("no quorum");
    expect(events).toEqual(["track changes"]);
    hooks.beforeCommit = () => {};
    await reconcile();
    expect(events.slice(-3)).toEqual(["commit instance.behind", "detach", "resume"]);
  });

  test("stays paused if a failover to its replica is committed first", async () => {
    const { reconcile, events, hooks, log, instance } = await setUp(status);
    hooks.beforeCommit = () => {
      log.must({ type: "instance.release", uuid, next: "peer-2" });
      log.must({ type: "instance.place", uuid, term: instance().term, host: "peer-2" });
    };
    const [outcome] = await Promise.allSettled([reconcile()]);
    expect([outcome.status, instance().host]).toEqual(["rejected", "peer-2"]);
    expect(events).toEqual(["track changes"]);
  });
});

test("a running guest keeps a working replica", async () => {
  const { reconcile, events } = await setUp("running");
  await reconcile();
  expect(events).toEqual([]);
});

test("a guest that a migration has paused is not resumed", async () => {
  const { reconcile, events, log } = await setUp("paused");
  log.must({ type: "instance.migrate", uuid, to: "peer-2" });
  await reconcile();
  expect(events).toEqual([]);
});
