import { expect, test } from "vitest";

import { migrationOutcomeOf } from "#shared/instances/migration-outcome.ts";
import { instanceView } from "#shared/instances/status-views.ts";
import { Prng } from "#shared/lib/prng.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import {
  makeHostView,
  clusterViewOf,
  makeInstanceSpec,
  withHosts,
} from "#test/support/instances/instance-builders.ts";
import { hostLoad } from "#shared/registry/queries/host-load.ts";

const uuid = "i-1";
const [FROM, TO] = ["peer-1", "peer-2"];

/** Creates a VM and starts its live migration. */
function startMigration() {
  const log = withHosts(3);
  log.must({ type: "instance.create", ...makeInstanceSpec(1, { kind: "vm" }), nics: [], host: FROM });
  log.must({ type: "instance.migrate", uuid, to: TO });
  const now = () => log.state.instances.get(uuid);
  const { index } = log.state;
  const { term } = now() as Instance;
  /** Returns the migration outcome at source and destination, given the applied log index. */
  const fates = (instance = now(), applied = log.state.index) => [
    migrationOutcomeOf({ side: "source", index, term }, instance, { self: FROM, applied }),
    migrationOutcomeOf({ side: "destination", index, term }, instance, { self: TO, applied }),
  ];
  return { log, now, index, fates };
}

test("a migrating VM counts on both hosts until the log records the outcome", () => {
  const { log, fates, index } = startMigration();
  expect([FROM, TO].map((peer) => hostLoad(log.state, peer).memory)).toEqual([128, 128]);
  expect(fates()).toEqual(["open", "open"]);
  log.must({ type: "instance.migrated", uuid, migration: index });
  expect(log.apply({ type: "instance.stays", uuid, migration: index }).result?.ok).toBe(false);
  expect(fates()).toEqual(["ends", "runs"]);
  expect(hostLoad(log.state, FROM).count).toBe(0);
});

test("a host whose log lags after a restart treats the migration as undecided", () => {
  const { now, fates, index } = startMigration();
  const { migration: _, ...before } = now() as Instance;
  expect(fates(before, index - 1)).toEqual(["open", "open"]);
});

test("at most one host resumes the migrated VM, for any command sequence (seeds 1 to 300)", () => {
  const ends = new Set<string>();
  for (let seed = 1; seed <= 300; seed += 1) {
    const prng = new Prng(seed);
    const { log, now, index, fates } = startMigration();
    const runners = new Set<number>();
    for (let step = 0; step < 12; step += 1) {
      const { term = 0, migration } = now() ?? {};
      const peer = prng.pick([FROM, TO]);
      log.apply(
        prng.pick<Command>([
          { type: "instance.migrated", uuid, migration: prng.pick([index, migration?.index ?? 0]) },
          { type: "instance.stays", uuid, migration: index },
          { type: "instance.migrate", uuid, to: peer },
          { type: "instance.release", uuid, next: peer },
          { type: "instance.released", uuid, term },
          { type: prng.pick(["instance.stop", "instance.start", "instance.restart"] as const), uuid },
        ]),
      );
      for (const [side, fate] of fates().entries()) if (fate === "runs") runners.add(side);
    }
    expect([seed, runners.size < 2]).toEqual([seed, true]);
    ends.add([...runners].join());
  }
  expect([...ends].toSorted(), "each of them has, and none").toEqual(["", "0", "1"]);
});

test("the status stays running between the migration's commit and the hosts' reports", () => {
  const { log, now, index } = startMigration();
  const reporting = (state: "up" | "starting") =>
    makeHostView({ instances: [{ uuid, state, memory: 128, vcpus: 1, why: "" }] });
  log.must({ type: "instance.migrated", uuid, migration: index });
  expect(
    instanceView(clusterViewOf(log, [reporting("up"), reporting("starting")]), now() as Instance).status,
  ).toBe("running");
});
