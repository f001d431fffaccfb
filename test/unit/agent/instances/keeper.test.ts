import { expect, test } from "vitest";

import { SystemClock } from "#agent/clock/system-clock.ts";
import { FakeDriver } from "#agent/instances/drivers/fake.ts";
import { StartTimes } from "#agent/instances/start-times.ts";
import { InstanceKeeper } from "#agent/instances/keeper.ts";
import type { Command } from "#shared/registry/commands.ts";
import { forAllKinds, wantInstance } from "#test/support/instances.ts";
import { LocalRegistry } from "#test/support/local-registry.ts";
import { RecordingLog } from "#test/support/recording-log.ts";
import { makeCluster, makeMember } from "#test/support/registry-log.ts";
import { WITHOUT_DISKS } from "#test/support/without-disks.ts";

const SELF = "12D3KooWLocal";
const GRACE_S = 3600;

test("a slow start reports the duration of each phase", () => {
  let nowMs = 500;
  const times = new StartTimes({ monotonicMs: () => nowMs });
  nowMs += 700;
  times.done("disks");
  nowMs += 100;
  times.done("lease");
  expect(times.sentence).toBeNull();
  nowMs += 1250;
  times.done("program");
  expect(times.parts).toEqual({ disks: 700, lease: 100, program: 1250 });
  expect(times.sentence).toBe("its start took 2.05 s: disks 0.70 s, lease 0.10 s, program 1.25 s");
});

test("a stop right after a restart shuts the instance down without waiting out the grace period", async () => {
  const registry = new LocalRegistry();
  const submit = async (command: Command): Promise<void> => {
    expect((await registry.submit(command, { by: "agent" })).result).toMatchObject({ ok: true });
  };
  await submit(makeCluster(makeMember(1, { peer: SELF, software_version: "0.3.0" })));
  await submit({ type: "level.raise", to: 2 });
  const { uuid, ...wish } = wantInstance(1, { kind: "fake" });
  await submit({ type: "instance.create", uuid, ...wish, nics: [], host: SELF });
  await using keeper = new InstanceKeeper(
    {
      registry,
      clock: new SystemClock(),
      log: new RecordingLog(),
      self: SELF,
      drivers: forAllKinds(new FakeDriver()),
      leases: { take: async () => Infinity, drop: () => undefined, has: () => true },
      ...WITHOUT_DISKS,
      onChange: () => undefined,
      onGone: () => undefined,
    },
    uuid,
  );
  keeper.start();
  const settled = (): Promise<unknown> => keeper.settled(new AbortController().signal);
  expect(await settled()).toBe("up");
  await submit({ type: "instance.restart", uuid, grace_s: GRACE_S });
  expect(await settled()).toBe("up");
  await submit({ type: "instance.stop", uuid, grace_s: GRACE_S });
  expect(await settled()).toBe("down");
});
