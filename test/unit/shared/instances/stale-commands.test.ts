import { beforeEach, describe, expect, test } from "vitest";

import { migrationOutcomeOf } from "#shared/instances/migration-outcome.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { makeInstanceSpec, withHosts } from "#test/support/instances/instance-builders.ts";
import { kindOf, type RegistryLog } from "#test/support/registry-log.ts";

const uuid = "i-1";

let log: RegistryLog;
beforeEach(() => {
  log = withHosts(3);
  const spec = makeInstanceSpec(1, {
    kind: "vm",
    disk_template: "file",
    disks: [{ uuid: "d-1", name: null, size: 64 }],
  });
  log.must({ type: "instance.create", ...spec, nics: [], host: "peer-1" });
  log.must({ type: "instance.made", uuid });
});

const instance = () => log.state.instances.get(uuid);

/** Returns the command's log index, which identifies the migration or term that the command begins. */
function commit(command: Command): number {
  log.must(command);
  return log.state.index;
}

function expectRefused(command: Command): void {
  const before = structuredClone(instance());
  expect(kindOf(log.apply(command))).toBe("change_refused");
  expect(instance()).toEqual(before);
}

const migrate = () => commit({ type: "instance.migrate", uuid, to: "peer-2" });

describe.each([
  ["instance.stays", "peer-1"],
  ["instance.migrated", "peer-2"],
] as const)("%s", (type, host) => {
  test("ends only the migration that it names", () => {
    const old = migrate();
    commit({ type: "instance.stays", uuid, migration: old });
    const current = migrate();
    expectRefused({ type, uuid, migration: old });
    expectRefused({ type, uuid, migration: current + 1 });
    commit({ type, uuid, migration: current });
    expect([instance()?.host, instance()?.migration]).toEqual([host, undefined]);
  });

  test.each<Command>([
    { type: "instance.stop", uuid },
    { type: "instance.restart", uuid },
    { type: "instance.delete", uuid },
    { type: "instance.release", uuid, next: "peer-3" },
  ])("is refused after $type", (interruption) => {
    const migration = migrate();
    commit(interruption);
    expectRefused({ type, uuid, migration });
  });
});

test("the destination discards the machine of an aborted migration during and after a newer one", () => {
  const part = { side: "destination", term: instance()?.term ?? 0, index: migrate() } as const;
  const outcome = () => migrationOutcomeOf(part, instance(), { self: "peer-2", applied: log.state.index });
  commit({ type: "instance.stays", uuid, migration: part.index });
  const migration = migrate();
  expect(outcome()).toBe("ends");
  commit({ type: "instance.migrated", uuid, migration });
  expect(outcome()).toBe("ends");
});

test("reports of an earlier move do not advance a newer one", () => {
  const oldRelease = commit({ type: "instance.release", uuid, next: "peer-2" });
  const oldTransfer = commit({ type: "instance.released", uuid, term: oldRelease });
  commit({ type: "instance.arrived", uuid, term: oldTransfer });

  const release = commit({ type: "instance.release", uuid, next: "peer-3" });
  expectRefused({ type: "instance.released", uuid, term: oldRelease });
  const transfer = commit({ type: "instance.released", uuid, term: release });
  expectRefused({ type: "instance.arrived", uuid, term: oldTransfer });
  expect(instance()).toMatchObject({ host: "peer-3", source: "peer-2" });
  commit({ type: "instance.arrived", uuid, term: transfer });
  expect(instance()).toMatchObject({ host: "peer-3", source: null });
});
