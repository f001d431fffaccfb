import { expect, test } from "vitest";

import {
  nextMemberUpdate,
  sizesOf,
  type OwnMemberFacts,
} from "#shared/cluster/bootstrap/member-record-updates.ts";
import { epochMs } from "#shared/lib/time.ts";
import type { Member } from "#shared/registry/records/member.ts";
import { makeFacts } from "#test/support/host-facts-builder.ts";

const OWN: OwnMemberFacts = {
  peer: "p1",
  name: "host-1",
  meshAddrs: ["/ip4/10.0.0.1/tcp/9444", "/ip4/10.0.1.1/tcp/9444"],
  apiUrls: ["https://10.0.0.1:9443"],
  softwareVersion: "1.0.0",
};
const RECORD: Member = {
  peer: "p1",
  uuid: "u1",
  name: "host-1",
  addr: "10.0.0.1",
  external_addrs: [],
  mesh_addrs: [...OWN.meshAddrs],
  api_urls: [...OWN.apiUrls],
  rack_id: null,
  software_version: "1.0.0",
  uid: 1,
  status: "active",
  failedAt: null,
  addedAt: epochMs(0),
};
const UPDATE = {
  type: "member.update",
  peer: "p1",
  mesh_addrs: OWN.meshAddrs,
  api_urls: OWN.apiUrls,
  software_version: "1.0.0",
};

test.each<[string, Member | undefined, object | null]>([
  ["says nothing when all is true", RECORD, null],
  ["says nothing without a record", undefined, null],
  [
    "takes another order of addresses for no difference",
    { ...RECORD, mesh_addrs: RECORD.mesh_addrs.toReversed() },
    null,
  ],
  ["activates a joining member", { ...RECORD, status: "joining" }, { type: "member.activate", peer: "p1" }],
  ["renews mesh addresses", { ...RECORD, mesh_addrs: ["/ip4/10.0.0.9/tcp/9444"] }, UPDATE],
  [
    "notices an address that went away",
    { ...RECORD, mesh_addrs: [...OWN.meshAddrs, "/ip4/10.0.0.9/tcp/1"] },
    UPDATE,
  ],
  ["renews URLs", { ...RECORD, api_urls: [] }, UPDATE],
  ["renews the version", { ...RECORD, software_version: "0.9.0" }, UPDATE],
  ["renews before it activates", { ...RECORD, status: "joining", api_urls: [] }, UPDATE],
])("%s", (_what, record, command) => {
  expect(nextMemberUpdate(record, OWN, 2)).toEqual(command);
});

const MEMORY = 64_000_000_000;
const FLASH = 1_000_000_000_000;
const KNOWN = { ...RECORD, memory_bytes: MEMORY, flash_bytes: FLASH };

test.each<[string, Member, Partial<OwnMemberFacts>, object | null]>([
  ["tells sizes that are not recorded", RECORD, { memoryBytes: MEMORY }, { memory_bytes: MEMORY }],
  ["says nothing when the sizes are true", KNOWN, { memoryBytes: MEMORY, flashBytes: FLASH }, null],
  ["keeps what is recorded when a size is not known now", KNOWN, {}, null],
  ["takes a little less memory for the same", KNOWN, { memoryBytes: MEMORY * 0.99 }, null],
  ["tells of memory taken out", KNOWN, { memoryBytes: MEMORY / 2 }, { memory_bytes: MEMORY / 2 }],
  ["tells of memory put in", KNOWN, { memoryBytes: MEMORY * 2 }, { memory_bytes: MEMORY * 2 }],
  [
    "tells both when one has changed",
    KNOWN,
    { memoryBytes: MEMORY, flashBytes: 2 * FLASH },
    { memory_bytes: MEMORY, flash_bytes: 2 * FLASH },
  ],
])("%s", (_what, record, sizes, expected) => {
  expect(nextMemberUpdate(record, { ...OWN, ...sizes }, 2)).toEqual(
    expected === null ? null : { ...UPDATE, ...expected },
  );
});

test.each<[string, string | undefined, string | undefined, string | null]>([
  ["the same folder", "/run/muster", "/run/muster", null],
  ["none, as before", undefined, undefined, null],
  ["another folder", "/run/muster", "/run/other", "/run/other"],
  ["a first one", undefined, "/run/muster", "/run/muster"],
  ["none any more", "/run/muster", undefined, ""],
])("announces a changed socket directory: %s", (_what, recorded, now, expected) => {
  const record = recorded === undefined ? RECORD : { ...RECORD, socket_directory: recorded };
  const own = now === undefined ? OWN : { ...OWN, socketDirectory: now };
  expect(nextMemberUpdate(record, own, 2)).toEqual(
    expected === null ? null : { ...UPDATE, socket_directory: expected },
  );
});

const DB = { uuid: "db-1", name: "main", engine: "tarantool" } as const;

test.each<[string, Partial<Member>, Partial<OwnMemberFacts>, number, object | null]>([
  ["the first ones", {}, { engines: [DB] }, 2, { engines: [DB] }],
  ["none, as before", {}, { engines: [] }, 2, null],
  ["the same ones", { engines: [DB] }, { engines: [{ ...DB }] }, 2, null],
  [
    "another name",
    { engines: [DB] },
    { engines: [{ ...DB, name: "b" }] },
    2,
    { engines: [{ ...DB, name: "b" }] },
  ],
  ["none any more", { engines: [DB] }, {}, 2, { engines: [] }],
  ["nothing to a cluster whose rules do not know them", {}, { engines: [DB] }, 1, null],
])("announces changes to the declared engines: %s", (_what, recorded, own, level, expected) => {
  const command = nextMemberUpdate({ ...RECORD, ...recorded }, { ...OWN, ...own }, level);
  expect(command).toEqual(expected === null ? null : { ...UPDATE, ...expected });
});

test("sizesOf derives whole-byte sizes from the host's facts", () => {
  const directory = {
    path: "/x",
    free: 1,
    filesystem: null,
    device: null,
    mount_point: null,
    rotational: null,
  };
  const facts = makeFacts({
    static: { memory_total: 1000.5 },
    live: {
      storage: [
        { ...directory, kind: "persistent", size: 7 },
        { ...directory, kind: "bigstore", size: 9.5 },
      ],
    },
  });
  expect(sizesOf(facts)).toEqual({ memoryBytes: 1000, flashBytes: 9 });
  const hung = { ...directory, kind: "bigstore", size: null } as const;
  expect(sizesOf({ ...facts, live: { ...facts.live, storage: [hung] } })).toEqual({ memoryBytes: 1000 });
});
