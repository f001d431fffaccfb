import { describe, expect, test } from "vitest";

import {
  blockBatches,
  coarsenRanges,
  countBlocks,
  blockRangeOf,
  BLOCK_RANGES_MAX,
  mergeRanges,
  type BlockRange,
} from "#shared/instances/block-ranges.ts";
import { nextFailoverStep, whyNoFailover } from "#shared/instances/failover.ts";
import { moveInstance } from "#shared/instances/move-plans.ts";
import { replaceDisks } from "#shared/instances/rebuild-disk-mirror.ts";
import { createInstance, recreateDisks } from "#shared/instances/operation-plans.ts";
import { Prng } from "#shared/lib/prng.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { diskOwnerOf } from "#shared/registry/queries/instances.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import {
  makeHostView,
  clusterViewOf,
  makeInstanceSpec,
  withHosts,
} from "#test/support/instances/instance-builders.ts";
import { hostLoad } from "#shared/registry/queries/host-load.ts";

const uuid = "i-1";
const [A, B, C] = ["peer-1", "peer-2", "peer-3"];
const SPEC = makeInstanceSpec(1, {
  kind: "vm",
  disk_template: "drbd",
  disks: [{ uuid: "d-1", name: null, size: 60_000 }],
});
const CREATE = { type: "instance.create", ...SPEC, nics: [], host: A, secondary: B } as const;
const vmHost = (room = 100_000) => makeHostView({ systems: [{ name: "web", kind: "vm" }], room });

/** Creates a VM on the first host with an up-to-date disk replica on the second. */
function createMirroredVm() {
  const log = withHosts(3);
  const now = () => log.state.instances.get(uuid) as Instance;
  const epoch = () => now().replica?.epoch ?? 0;
  log.must({ ...CREATE, nics: [] });
  log.must({ type: "instance.caught_up", uuid, epoch: epoch(), state: "mirrored" });
  return { log, now, epoch };
}

test("a VM never moves to a host that lacks an acknowledged write (seeds 1 to 500)", () => {
  let moves = 0;
  for (let seed = 1; seed <= 500; seed += 1) {
    const prng = new Prng(seed);
    const { log, now, epoch } = createMirroredVm();
    /** Hosts with every acknowledged write. Commands in `issued` may be applied late or twice. */
    let upToDate = new Set([A, B]);
    const issued: Command[] = [];
    for (let step = 0; step < 40; step += 1) {
      const before = now();
      const { term, replica, migration } = before;
      const [host, peer] = [diskOwnerOf(before) ?? "", prng.pick([A, B, C])];
      // The VM's host reports `caught_up` only for a replica it writes to, and writes without the replica only after
      // the log has recorded that.
      if (replica !== undefined && before.host !== null && prng.chance(0.3)) {
        upToDate.add(replica.host);
        issued.push({ type: "instance.caught_up", uuid, epoch: epoch(), state: "mirrored" });
      }
      issued.push(
        prng.pick<Command>([
          { type: "instance.behind", uuid, host, epoch: epoch() },
          { type: "instance.release", uuid, next: prng.pick([peer, replica?.host ?? null, null]) },
          { type: "instance.released", uuid, term },
          { type: "instance.place", uuid, term, host: peer },
          { type: "instance.migrate", uuid, to: peer },
          { type: "instance.migrated", uuid, migration: migration?.index ?? 0 },
          { type: "instance.mirror", uuid, to: prng.pick([peer, peer, null]) },
        ]),
      );
      const command = prng.pick(issued.slice(prng.chance(0.8) ? -2 : 0));
      if (log.apply(command).result?.ok !== true) continue;
      const holder = diskOwnerOf(now()) ?? "";
      expect([seed, step, upToDate.has(holder), now().replica?.host === holder]).toEqual([
        seed,
        step,
        true,
        false,
      ]);
      if (holder !== host) moves += 1;
      if (["instance.behind", "instance.migrated", "instance.mirror"].includes(command.type))
        upToDate = new Set([command.type === "instance.behind" ? command.host : holder]);
    }
  }
  expect(moves).toBeGreaterThan(100);
});

test("a disk replica requires two hosts and a drbd VM", () => {
  const refusal = (more: object) => withHosts(3).apply({ ...CREATE, nics: [], ...more }).result;
  expect(refusal({})).toMatchObject({ ok: true });
  for (const wrong of [
    { secondary: A },
    { kind: "process" },
    { disk_template: "file" },
    { secondary: "peer-9" },
  ])
    expect(refusal(wrong)).toMatchObject({ ok: false });
});

test("a replica uses disk but no memory, and needs a host with free space", () => {
  const { log } = createMirroredVm();
  expect(hostLoad(log.state, B)).toMatchObject({ disk: 60_000, memory: 0, count: 0 });
  const second = { ...SPEC, uuid: "i-2", name: "second" };
  const plan = (room: number) =>
    createInstance(clusterViewOf(log, [vmHost(), vmHost(room), vmHost()]), second, { ignorePolicy: true });
  expect(JSON.stringify(plan(100_000).steps)).toContain("a second host is required for the disk replica");
  expect(plan(130_000).steps[0]).toMatchObject({ commands: [{ host: C, secondary: B }] });
});

test("a VM fails over to its replica unless the replica is behind", () => {
  const { log, now, epoch } = createMirroredVm();
  const view = {
    registry: log.state,
    isMember: () => true,
    isLost: () => true,
    silentMs: () => 0,
    hasLeaseExpired: false,
  };
  const clusterView = () => clusterViewOf(log, [undefined, vmHost(), vmHost()]);
  expect([nextFailoverStep(now(), view), moveInstance(clusterView(), now()).host?.peer]).toEqual([
    "release",
    B,
  ]);
  log.must({ type: "instance.behind", uuid, host: A, epoch: epoch() });
  expect([nextFailoverStep(now(), view), moveInstance(clusterView(), now()).host]).toEqual([null, null]);
  expect(whyNoFailover(log.state, now())).toMatch(/its replica on .* is behind/);
  expect(moveInstance(clusterView(), now(), { evenIfBehind: true }).host?.peer).toBe(B);
});

test("refuses to trust a never-synced replica or to erase a complete one", () => {
  const { log, now } = createMirroredVm();
  log.must({ type: "instance.stop", uuid });
  const clusterView = clusterViewOf(log, [vmHost(), vmHost(), vmHost()]);
  expect(JSON.stringify(recreateDisks(clusterView, now()).steps)).toContain("has an up-to-date disk replica");
  expect(replaceDisks(clusterView, now(), "new_secondary", {}).steps[0]).toMatchObject({
    commands: [{ to: C }],
  });
  log.must({ type: "instance.mirror", uuid, to: C });
  expect(log.apply({ type: "instance.trust", uuid }).result?.ok).toBe(false);
});

describe("block ranges", () => {
  test("cover each touched block exactly once", () => {
    const runs = mergeRanges([blockRangeOf(262_143, 2), [5, 7], [1, 3], [6, 6], [9, 9]]);
    expect([...blockBatches(runs, 2)]).toEqual([[0, 1], [2, 5], [6]]);
  });

  test("are coarsened to the message limit without dropping any block", () => {
    const many = Array.from({ length: 3 * BLOCK_RANGES_MAX }, (_, i): BlockRange => [i * i, i * i + 1]);
    const few = coarsenRanges(many);
    expect(few.length).toBeLessThanOrEqual(BLOCK_RANGES_MAX);
    expect(countBlocks(mergeRanges([...few, ...many]))).toBe(countBlocks(few));
  });
});
