import { beforeEach, expect, test } from "vitest";

import { changesSince } from "#shared/registry/queries/recent-changes.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";
import { instanceName } from "#shared/registry/queries/database-nodes.ts";
import { makeCluster, makeMember, RegistryLog } from "#test/support/registry-log.ts";
import { detectedNodes, nodesByUuid, zonesById } from "#shared/registry/queries/staged-configuration.ts";

let log: RegistryLog;
beforeEach(() => {
  log = new RegistryLog();
  log.must(makeCluster());
  for (const n of [3, 2]) log.must({ type: "member.add", member: makeMember(n) });
  for (const name of ["b", "a"]) log.must({ type: "zone.create", name });
});

test("a member is a detected node only while it is unregistered", () => {
  const uuids = (): string[] => detectedNodes(log.state).map(({ uuid }) => uuid);
  expect(detectedNodes(log.state)[1]).toEqual({ uuid: "uuid-3", hostname: "tnt3.public.i", name: "tnt3" });
  expect(uuids()).toEqual(["uuid-1", "uuid-3", "uuid-2"]);
  log.must({ type: "node.register", uuid: "uuid-3", zone_id: 1, uri: "u:1", cfg: {} });
  log.must({ type: "node.register", uuid: "uuid-2", zone_id: 1, uri: "u:1", cfg: {} });
  expect(uuids()).toEqual(["uuid-1"]);
  expect(nodesByUuid(log.state).map(({ uuid }) => uuid)).toEqual(["uuid-2", "uuid-3"]);
  log.must({ type: "node.unregister", uuid: "uuid-3" });
  expect(uuids()).toEqual(["uuid-1", "uuid-3"]);
  log.must({ type: "member.remove", peer: "peer-3" });
  expect(uuids()).toEqual(["uuid-1"]);
});

test("changesSince lists changed records by display name", () => {
  const own = new RegistryLog();
  own.must(makeCluster());
  own.must({ type: "zone.create", name: "old" });
  const { index } = own.state;
  expect(changesSince(own.state, index)).toEqual({ entries: 0, records: [], more: 0 });
  for (let i = 1; i <= 60; i += 1) own.must({ type: "zone.create", name: `new ${i}` });
  own.must({ type: "zone.delete", id: 2 });
  own.must({ type: "member.add", member: makeMember(2) });
  const { entries, records, more } = changesSince(own.state, index);
  expect([entries, records.length, more]).toEqual([62, 50, 10]);
  expect(records.slice(0, 2)).toEqual(["members/tnt2.public.i", "zones/new 2"]);
});

test("lists are sorted independently of Map insertion order", () => {
  const { state } = log;
  const reversed = {
    ...state,
    zones: new Map([...state.zones].toReversed()),
    members: new Map([...state.members].toReversed()),
  };
  expect(zonesById(reversed).map(({ id }) => id)).toEqual([1, 2]);
  expect(membersByUid(reversed).map(({ uid }) => uid)).toEqual([1, 2, 3]);
});

test.each([
  ["tnt2.public.i", "tnt2"],
  ["tnt2", "tnt2"],
  ["10.0.0.1", "10.0.0.1"],
  [".odd", ".odd"],
])("the instance on %s is called %s", (hostname, name) => {
  expect(instanceName(hostname)).toBe(name);
});
