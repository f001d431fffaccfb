import { describe, expect, test } from "vitest";

import {
  batchesOf,
  coarsened,
  countOf,
  runOf,
  RUNS_MAX,
  united,
  type Run,
} from "#shared/instances/blocks.ts";
import { nextStep, whyItWaits } from "#shared/instances/failover.ts";
import { moveInstance } from "#shared/instances/moves.ts";
import { replaceDisks } from "#shared/instances/replacing.ts";
import { createInstance, remakeDisks } from "#shared/instances/work.ts";
import { Prng } from "#shared/lib/prng.ts";
import type { Command } from "#shared/registry/commands.ts";
import { holderOf, hostLoads } from "#shared/registry/queries/instances.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { offers, sceneOf, wantInstance, withHosts } from "#test/support/instances.ts";

const uuid = "i-1";
const [A, B, C] = ["peer-1", "peer-2", "peer-3"];
const WISH = wantInstance(1, {
  kind: "vm",
  disk_template: "drbd",
  disks: [{ uuid: "d-1", name: null, size: 60_000 }],
});
const CREATE = { type: "instance.create", ...WISH, nics: [], host: A, secondary: B } as const;
const machines = (room = 100_000) => offers({ systems: [{ name: "web", kind: "vm" }], room });

/** Creates a VM on the first host with an up-to-date disk replica on the second. */
function begin() {
  const log = withHosts(3, { level: 3 });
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
    const { log, now, epoch } = begin();
    /** Hosts with every acknowledged write. Commands in `issued` may be applied late or twice. */
    let whole = new Set([A, B]);
    const said: Command[] = [];
    for (let step = 0; step < 40; step += 1) {
      const before = now();
      const { term, replica, migration } = before;
      const [host, peer] = [holderOf(before) ?? "", prng.pick([A, B, C])];
      // The VM's host reports `caught_up` only for a replica it writes to, and writes without the replica only after
      // the log has recorded that.
      if (replica !== undefined && before.host !== null && prng.chance(0.3)) {
        whole.add(replica.host);
        said.push({ type: "instance.caught_up", uuid, epoch: epoch(), state: "mirrored" });
      }
      said.push(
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
      const command = prng.pick(said.slice(prng.chance(0.8) ? -2 : 0));
      if (log.apply(command).result?.ok !== true) continue;
      const holder = holderOf(now()) ?? "";
      expect([seed, step, whole.has(holder), now().replica?.host === holder]).toEqual([
        seed,
        step,
        true,
        false,
      ]);
      if (holder !== host) moves += 1;
      if (["instance.behind", "instance.migrated", "instance.mirror"].includes(command.type))
        whole = new Set([command.type === "instance.behind" ? command.host : holder]);
    }
  }
  expect(moves).toBeGreaterThan(100);
});

test("a disk replica requires two hosts, a drbd VM and rules level 3", () => {
  const refusal = (more: object, level: 2 | 3 = 3) =>
    withHosts(3, { level }).apply({ ...CREATE, nics: [], ...more }).result;
  expect(refusal({})).toMatchObject({ ok: true });
  for (const wrong of [
    { secondary: A },
    { kind: "process" },
    { disk_template: "file" },
    { secondary: "peer-9" },
  ])
    expect(refusal(wrong)).toMatchObject({ ok: false });
  expect(refusal({ kind: "process" }, 2)).toMatchObject({ ok: false });
});

test("a replica uses disk but no memory, and needs a host with free space", () => {
  const { log } = begin();
  expect(hostLoads(log.state).get(B)).toMatchObject({ disk: 60_000, memory: 0, instances: [] });
  const second = { ...WISH, uuid: "i-2", name: "second" };
  const plan = (room: number) =>
    createInstance(sceneOf(log, [machines(), machines(room), machines()]), second, { ignorePolicy: true });
  expect(JSON.stringify(plan(100_000).steps)).toContain("a second host has to take its replica");
  expect(plan(130_000).steps[0]).toMatchObject({ commands: [{ host: C, secondary: B }] });
});

test("a VM fails over to its replica unless the replica is behind", () => {
  const { log, now, epoch } = begin();
  const view = { registry: log.state, isMember: () => true, isLost: () => true, isFree: false };
  const scene = () => sceneOf(log, [undefined, machines(), machines()]);
  expect([nextStep(now(), view), moveInstance(scene(), now()).host?.peer]).toEqual(["release", B]);
  log.must({ type: "instance.behind", uuid, host: A, epoch: epoch() });
  expect([nextStep(now(), view), moveInstance(scene(), now()).host]).toEqual([null, null]);
  expect(whyItWaits(log.state, now())).toMatch(/its replica on .* is behind/);
  expect(moveInstance(scene(), now(), { evenIfBehind: true }).host?.peer).toBe(B);
});

test("refuses to trust a never-synced replica or to erase a complete one", () => {
  const { log, now } = begin();
  log.must({ type: "instance.stop", uuid });
  const scene = sceneOf(log, [machines(), machines(), machines()]);
  expect(JSON.stringify(remakeDisks(scene, now()).steps)).toContain("its replica has all of them");
  expect(replaceDisks(scene, now(), "new_secondary", {}).steps[0]).toMatchObject({ commands: [{ to: C }] });
  log.must({ type: "instance.mirror", uuid, to: C });
  expect(log.apply({ type: "instance.trust", uuid }).result?.ok).toBe(false);
});

describe("block ranges", () => {
  test("cover each touched block exactly once", () => {
    const runs = united([runOf(262_143, 2), [5, 7], [1, 3], [6, 6], [9, 9]]);
    expect([...batchesOf(runs, 2)]).toEqual([[0, 1], [2, 5], [6]]);
  });

  test("are coarsened to the message limit without dropping any block", () => {
    const many = Array.from({ length: 3 * RUNS_MAX }, (_, i): Run => [i * i, i * i + 1]);
    const few = coarsened(many);
    expect(few.length).toBeLessThanOrEqual(RUNS_MAX);
    expect(countOf(united([...few, ...many]))).toBe(countOf(few));
  });
});
