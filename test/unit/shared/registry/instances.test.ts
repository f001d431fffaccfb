import { expect, test } from "vitest";

import { epochMs } from "#shared/lib/time.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { invariantViolations } from "#shared/registry/invariants.ts";
import { resolveInstance } from "#shared/registry/queries/instances.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { recoverState } from "#shared/registry/build-recovered-state.ts";
import { decodeState, encodeState } from "#shared/registry/snapshot-codec.ts";
import { makeInstanceSpec, withHosts } from "#test/support/instances/instance-builders.ts";
import { kindOf, makeMember, type RegistryLog } from "#test/support/registry-log.ts";

const UUID = "i-1";

function create(more: Partial<Extract<Command, { type: "instance.create" }>> = {}): Command {
  return { type: "instance.create", ...makeInstanceSpec(1), nics: [], host: "peer-1", ...more };
}

/** Creates three hosts with an instance on the first. */
function running(more: Parameters<typeof create>[0] = {}): RegistryLog {
  const log = withHosts(3);
  log.must(create(more));
  return log;
}

function web(log: RegistryLog): Instance {
  const found = log.state.instances.get(UUID);
  if (found === undefined) throw new Error("there is no instance");
  return found;
}

const currentTerm = (log: RegistryLog) => ({ uuid: UUID, term: web(log).term });

test("an instance has no host during a move, until the former host releases it", () => {
  const log = running();
  log.must({ type: "instance.release", uuid: UUID, next: "peer-2" });
  expect(web(log)).toMatchObject({ host: null, former: "peer-1", next: "peer-2", released: false });
  log.must({ type: "instance.released", ...currentTerm(log) });
  expect(web(log)).toMatchObject({ host: "peer-2", former: "peer-1", next: null, source: null });
  expect(invariantViolations(log.state)).toEqual([]);
});

test("rejects placing an instance that has not been released", () => {
  const log = running();
  expect(kindOf(log.apply({ type: "instance.place", ...currentTerm(log), host: "peer-2" }))).toBe(
    "change_refused",
  );
  expect(web(log).host).toBe("peer-1");
});

test("rejects commands from an earlier instance term", () => {
  const log = running();
  const early = { type: "instance.released", ...currentTerm(log) } as const;
  log.must({ type: "instance.release", uuid: UUID, next: "peer-2" });
  const stalePlacement = { type: "instance.place", ...currentTerm(log), host: "peer-3" } as const;
  expect(kindOf(log.apply(early))).toBe("change_refused");
  log.must({ type: "instance.released", ...currentTerm(log) });
  expect(kindOf(log.apply(stalePlacement))).toBe("change_refused");
  expect(web(log).host).toBe("peer-2");
});

test("an instance stays on its host if the target is drained during the move", () => {
  const log = running();
  log.must({ type: "instance.release", uuid: UUID, next: "peer-2" });
  const seen = { promote: true, leads: false, candidate: true, answers: true };
  log.must({ type: "member.assign_role", peer: "peer-2", role: "drained", ...seen });
  log.must({ type: "instance.released", ...currentTerm(log) });
  expect(web(log).host).toBe("peer-1");
});

test("a move with local disks records the source host until the disks arrive", () => {
  const disks = [{ uuid: "d-1", name: null, size: 1024 }];
  const log = running({ disk_template: "file", disks });
  log.must({ type: "instance.made", uuid: UUID });
  log.must({ type: "instance.release", uuid: UUID, next: "peer-2" });
  // The leader cannot place the instance elsewhere while its disks are on the former host.
  expect(kindOf(log.apply({ type: "instance.place", ...currentTerm(log), host: "peer-2" }))).toBe(
    "change_refused",
  );
  log.must({ type: "instance.released", ...currentTerm(log) });
  expect(web(log)).toMatchObject({ host: "peer-2", source: "peer-1" });
  log.must({ type: "instance.arrived", ...currentTerm(log) });
  expect(web(log)).toMatchObject({ host: "peer-2", source: null });
});

test("deletion waits for the host's confirmation, unless the host was removed", () => {
  const log = running();
  log.must({ type: "instance.delete", uuid: UUID });
  expect(web(log)).toMatchObject({ deleting: true, wanted: "down", host: "peer-1" });
  log.must({ type: "instance.deleted", ...currentTerm(log) });
  expect(log.state.instances.size).toBe(0);
  log.must(create({ host: "peer-3" }));
  log.must({ type: "member.remove", peer: "peer-3" });
  log.must({ type: "instance.delete", uuid: UUID });
  expect(log.state.instances.size).toBe(0);
});

test("names are unique, case-insensitive and resolvable by an unambiguous short name", () => {
  const log = running({ name: "Web1.example.com" });
  expect(kindOf(log.apply(create({ uuid: "i-2", name: "web1.EXAMPLE.com" })))).toBe("instance_exists");
  for (const text of ["WEB1.example.com", "web1", UUID])
    expect(resolveInstance(log.state, text)?.uuid).toBe(UUID);
  log.must(create({ uuid: "i-2", name: "web1.example.org" }));
  expect(resolveInstance(log.state, "web1")).toBeUndefined();
});

test("concurrent placements cannot overcommit a host's memory", () => {
  const log = running();
  const second = create({ uuid: "i-2", name: "web2", memory_room: 200 });
  expect(kindOf(log.apply(second))).toBe("no_host_fits");
  log.must({ ...second, memory_room: 256 } as Command);
});

test("a started instance cannot be renamed, reinstalled or have disks removed", () => {
  const log = running({ disk_template: "file", disks: [{ uuid: "d-1", name: null, size: 2 }] });
  const refused = [
    { type: "instance.rename", uuid: UUID, name: "x" },
    { type: "instance.reinstall", uuid: UUID },
    { type: "instance.change", uuid: UUID, disks: [] },
    { type: "instance.stop", uuid: UUID, offline: true },
  ];
  for (const command of refused) expect(kindOf(log.apply(command))).toBe("instance_marked");
  const smaller = { type: "instance.change", uuid: UUID, disks: [{ uuid: "d-1", name: null, size: 1 }] };
  expect(kindOf(log.apply(smaller))).toBe("change_refused");
  log.must({ type: "instance.stop", uuid: UUID });
  for (const command of refused) log.must(command as Command);
  expect(kindOf(log.apply({ type: "instance.start", uuid: UUID }))).toBe("instance_marked");
});

test("tags survive a snapshot round trip", () => {
  const log = running();
  log.must({ type: "tags.add", of: "instance", id: UUID, tags: ["b", "a"] });
  expect(web(log).tags).toEqual(["a", "b"]);
  expect(decodeState(encodeState(log.state)).instances.get(UUID)).toEqual(web(log));
});

test("cluster recovery leaves instances unassigned and unreleased in a new term", () => {
  const log = running();
  const state = recoverState(log.state, {
    member: makeMember(2),
    uid: null,
    at: epochMs(1),
    incarnation: 2,
  });
  const known = state.instances.get(UUID);
  expect(known).toMatchObject({ host: null, former: "peer-1", next: "peer-1", released: false });
  expect(known?.term).toBeGreaterThan(web(log).term);
});

test.for([
  ["😀".repeat(1024), true],
  ["x".repeat(16_384), true],
  ["x".repeat(16_385), false],
] as const)("long parameters have a limit (%#)", ([text, isAccepted]) => {
  const log = withHosts(1);
  const params = { user_data: text };
  log.must(create({ wanted: "down" }));
  const commands: readonly Command[] = [
    create({ ...makeInstanceSpec(2), nics: [], params }),
    { type: "instance.change", uuid: UUID, params },
    { type: "instance.reinstall", uuid: UUID, params },
  ];
  expect(commands.map((one) => log.apply(one).result?.ok)).toEqual([isAccepted, isAccepted, isAccepted]);
  expect(decodeState(encodeState(log.state)).instances).toEqual(log.state.instances);
});
