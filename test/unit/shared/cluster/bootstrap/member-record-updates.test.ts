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
  ["skips an up-to-date record", RECORD, null],
  ["skips a missing record", undefined, null],
  ["ignores address order", { ...RECORD, mesh_addrs: RECORD.mesh_addrs.toReversed() }, null],
  ["activates a joining member", { ...RECORD, status: "joining" }, { type: "member.activate", peer: "p1" }],
  ["updates mesh addresses", { ...RECORD, mesh_addrs: ["/ip4/10.0.0.9/tcp/9444"] }, UPDATE],
  ["drops a removed address", { ...RECORD, mesh_addrs: [...OWN.meshAddrs, "/ip4/10.0.0.9/tcp/1"] }, UPDATE],
  ["updates URLs", { ...RECORD, api_urls: [] }, UPDATE],
  ["updates the version", { ...RECORD, software_version: "0.9.0" }, UPDATE],
  ["updates before activating", { ...RECORD, status: "joining", api_urls: [] }, UPDATE],
])("%s", (_what, record, command) => {
  expect(nextMemberUpdate(record, OWN)).toEqual(command);
});

const MEMORY = 64_000_000_000;
const FLASH = 1_000_000_000_000;
const KNOWN = { ...RECORD, memory_bytes: MEMORY, flash_bytes: FLASH };

test.each<[string, Member, Partial<OwnMemberFacts>, object | null]>([
  ["reports unrecorded sizes", RECORD, { memoryBytes: MEMORY }, { memory_bytes: MEMORY }],
  ["skips unchanged sizes", KNOWN, { memoryBytes: MEMORY, flashBytes: FLASH }, null],
  ["keeps what is recorded when a size is not known now", KNOWN, {}, null],
  ["ignores a small drop in memory", KNOWN, { memoryBytes: MEMORY * 0.99 }, null],
  ["reports removed memory", KNOWN, { memoryBytes: MEMORY / 2 }, { memory_bytes: MEMORY / 2 }],
  ["reports added memory", KNOWN, { memoryBytes: MEMORY * 2 }, { memory_bytes: MEMORY * 2 }],
  [
    "reports both sizes if one changes",
    KNOWN,
    { memoryBytes: MEMORY, flashBytes: 2 * FLASH },
    { memory_bytes: MEMORY, flash_bytes: 2 * FLASH },
  ],
])("%s", (_what, record, sizes, expected) => {
  expect(nextMemberUpdate(record, { ...OWN, ...sizes })).toEqual(
    expected === null ? null : { ...UPDATE, ...expected },
  );
});

test.each<[string, string | undefined, string | undefined, string | null]>([
  ["unchanged", "/run/muster", "/run/muster", null],
  ["still unset", undefined, undefined, null],
  ["changed", "/run/muster", "/run/other", "/run/other"],
  ["newly set", undefined, "/run/muster", "/run/muster"],
  ["removed", "/run/muster", undefined, ""],
])("announces a changed socket directory: %s", (_what, recorded, now, expected) => {
  const record = recorded === undefined ? RECORD : { ...RECORD, socket_directory: recorded };
  const own = now === undefined ? OWN : { ...OWN, socketDirectory: now };
  expect(nextMemberUpdate(record, own)).toEqual(
    expected === null ? null : { ...UPDATE, socket_directory: expected },
  );
});

const DB = { uuid: "db-1", name: "main", engine: "tarantool" } as const;

test.each<[string, Partial<Member>, Partial<OwnMemberFacts>, object | null]>([
  ["added", {}, { engines: [DB] }, { engines: [DB] }],
  ["still none", {}, { engines: [] }, null],
  ["unchanged", { engines: [DB] }, { engines: [{ ...DB }] }, null],
  ["renamed", { engines: [DB] }, { engines: [{ ...DB, name: "b" }] }, { engines: [{ ...DB, name: "b" }] }],
  ["removed", { engines: [DB] }, {}, { engines: [] }],
])("announces changes to the declared engines: %s", (_what, recorded, own, expected) => {
  const command = nextMemberUpdate({ ...RECORD, ...recorded }, { ...OWN, ...own });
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
