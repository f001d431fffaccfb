import { describe, expect, test } from "vitest";

import type { Command } from "#shared/registry/command-catalog.ts";
import { emptyState } from "#shared/registry/empty-state.ts";
import { stateHash } from "#shared/registry/state-hash.ts";
import { decodeState, encodeState } from "#shared/registry/snapshot-codec.ts";
import { makeCluster, makeMember, RegistryLog, VERIFIER } from "#test/support/registry-log.ts";

const KEYS = { stored_key: "c3Q=", server_key: "c2s=" };
const TOKEN: Command = {
  type: "token.create",
  id: "t",
  keys: KEYS,
  ttl_ms: 9000,
  created_by: "a",
  note: "n",
};
const SINCE_FORMAT_3: readonly Command[] = [
  { type: "user.create", name: "vera", role: "viewer", verifier: VERIFIER, display_name: "Vera" },
  TOKEN,
  { ...TOKEN, id: "used" },
  { type: "member.add", member: makeMember(5, { memory_bytes: 10, rack_id: null }), token: "used" },
  {
    type: "cluster.configure",
    repair_policy: "open",
    policy: { default_shards_placement: "dense" },
    license: "l",
    dns_suffixes: [{ name: "a.example", slaves: ["10.0.0.1"] }],
    trusted_ca: "pem",
  },
];

/** Creates a registry in which every part of the state is populated. */
function populatedLog(more = SINCE_FORMAT_3): RegistryLog {
  const log = new RegistryLog();
  log.must(makeCluster());
  for (const n of [2, 3, 4])
    log.must({ type: "member.add", member: makeMember(n, { rack_id: `rack-${n}` }) });
  log.must({ type: "member.remove", peer: "peer-4" });
  for (const command of more) log.must(command);
  for (const name of ["one", "two"]) log.must({ type: "zone.create", name });
  log.must({ type: "zones.set_weights", weights: { 1: { 2: 10 } } });
  log.must({
    type: "node.register",
    uuid: "uuid-1",
    zone_id: 1,
    uri: "u:1",
    user: "a:b",
    repl_user: "c:d",
    cfg: {},
  });
  log.must({
    type: "node.register",
    uuid: "uuid-2",
    zone_id: 1,
    uri: "u:2",
    cfg: { b: [1, null], a: { c: -0 } },
  });
  log.apply(
    { type: "zone.create", name: "two" },
    { origin: "peer-2", seq: 1, ack: 1, key: "k2", by: "alice" },
  );
  log.apply(
    { type: "zone.create", name: "three" },
    { origin: "peer-2", seq: 2, ack: 1, key: "k1", by: "alice" },
  );
  return log;
}

test("a state survives encoding and decoding", () => {
  for (const state of [emptyState(), populatedLog().state])
    expect(decodeState(encodeState(state))).toEqual(state);
});

test("changed records are re-encoded instead of served from the cache", () => {
  const log = populatedLog();
  const changes: readonly Command[] = [
    { type: "member.activate", peer: "peer-2" },
    { type: "member.update", peer: "peer-2", software_version: "9.9.9", api_urls: ["https://10.0.0.9:1"] },
    { type: "zone.rename", id: 1, name: "uno" },
    { type: "zones.set_weights", weights: { 1: { 2: 7 } } },
    { type: "node.update", uuid: "uuid-1", cfg: { a: 1 } },
    { type: "node.update", uuid: "uuid-1", zone_id: 2 },
    { type: "node.unregister", uuid: "uuid-2" },
    { type: "member.remove", peer: "peer-3" },
    { type: "member.configure", peer: "peer-2", max_listeners: 7 },
    { type: "user.update", name: "vera", email_alerts: true },
    { type: "token.revoke", id: "t" },
    { type: "cluster.configure", license: "" },
  ];
  for (const change of changes) {
    encodeState(log.state);
    log.must(change);
    expect(decodeState(encodeState(log.state))).toEqual(log.state);
  }
});

test("equal states encode identically regardless of insertion order", () => {
  const { state } = populatedLog();
  const reversed = {
    ...state,
    members: new Map([...state.members].toReversed()),
    zones: new Map([...state.zones].toReversed()),
    nodes: new Map([...state.nodes].toReversed()),
    sessions: new Map(
      [...state.sessions]
        .toReversed()
        .map(([peer, s]) => [peer, { ...s, results: new Map([...s.results].toReversed()) }]),
    ),
  };
  expect(encodeState(reversed)).toBe(encodeState(state));
});

test("idempotency keys keep their eviction order", () => {
  expect([...decodeState(encodeState(populatedLog().state)).keys.keys()]).toEqual([
    '["alice","k2"]',
    '["alice","k1"]',
  ]);
});

test("the encoding matches the fixed format that later versions must read", () => {
  const log = new RegistryLog();
  log.must({ type: "zone.create", name: "a" });
  log.must({ type: "zone.create", name: "b" });
  const { fingerprint } = log.state;
  const session =
    '{"ack":2,"peer":"peer-1","results":[{"index":2,"result":{"ok":true,"value":{"id":2}},"seq":2}],"session":1}';
  const text = encodeState(log.state);
  const parts = [
    '{\n"format":4,\n"level":7,\n"index":2,\n"term":1,\n"at":2,\n"elapsedMs":2,\n"cluster":null,\n"weights":{},\n"nextUid":1,\n"nextZoneId":3,\n',
    `\n"chain":"${fingerprint.chain}",\n"members":[\n],\n"zones":[\n{"id":1,"name":"a"},\n{"id":2,"name":"b"}\n],\n"nodes":[\n],\n`,
    '\n"versions":[\n["zones/1",1],\n["zones/2",2]\n],\n"tombstones":[\n],\n',
    `\n"sessions":[\n${session}\n],\n"keys":[\n],\n"hash":"${stateHash(log.state)}"\n}`,
  ];
  for (const part of parts) expect(text).toContain(part);
});

test("decodes a reformatted snapshot", () => {
  const { state } = populatedLog();
  expect(decodeState(JSON.stringify(JSON.parse(encodeState(state)), null, 2))).toEqual(state);
  expect(decodeState(JSON.stringify(JSON.parse(encodeState(state))))).toEqual(state);
});

describe("rejects an invalid snapshot with a reason", () => {
  const good = JSON.parse(encodeState(populatedLog().state)) as Record<string, never>;
  const [member] = good["members"] as unknown as [object];
  const [node] = good["nodes"] as unknown as [object];
  const [user] = good["users"] as unknown as [object];
  const [token] = good["tokens"] as unknown as [object];
  const OTHER = { peer: "p", uuid: "u", name: "n", uid: 2 };
  const OTHER_STILL = { peer: "q", uuid: "v", name: "o", uid: 3 };

  test.each<[string, unknown, string]>([
    ["invalid JSON", undefined, "it is not valid JSON"],
    ["a non-object", [], "damaged"],
    ["a later format", { ...good, format: 5 }, "has format 5, this version reads 4; upgrade this agent"],
    ["a missing rules level", { ...good, level: undefined }, "has no level"],
    ["no format", { ...good, format: undefined }, "must have required properties format"],
    ["a missing part", { ...good, zones: undefined }, "/zones must be array"],
    ["a wrong type", { ...good, nextUid: "2" }, "/nextUid must be integer"],
    ["a duplicate member", { ...good, members: [member, member] }, "two members have the same key"],
    [
      "a duplicate member name",
      { ...good, members: [member, { ...member, peer: "p", uid: 2 }] },
      "are equal",
    ],
    [
      "a record that was changed",
      {
        ...good,
        zones: [
          { id: 1, name: "one" },
          { id: 2, name: "owt" },
        ],
      },
      "does not match its hash",
    ],
    ["a modified hash chain", { ...good, chain: "0123456789abcdef" }, "does not match its hash"],
    ["an unallocated zone id", { ...good, nextZoneId: 2 }, "the id 2 of zones is not below the next one"],
    ["a uid that would be reused", { ...good, nextUid: 5 }, "the uid 5 of members is not below the next one"],
    ["an unallocated member uid", { ...good, nextUid: 2 }, "is not below the next one"],
    ["an unallocated user uid", { ...good, nextUserUid: 2 }, "the uid 2 of users is not below the next one"],
    ["a node in a missing zone", { ...good, nodes: [{ ...node, zoneId: 9 }] }, "in the missing zone 9"],
    ["weights of a missing zone", { ...good, weights: { 9: {} } }, "the weights name the missing zone 9"],
    [
      "a member that was removed",
      { ...good, tombstones: [{ peer: "peer-2", index: 1 }] },
      "peer-2 is a member and removed",
    ],
    [
      "a rack spelt in two ways",
      {
        ...good,
        members: [member, { ...member, ...OTHER, rack_id: "a" }, { ...member, ...OTHER_STILL, rack_id: "A" }],
      },
      "two racks differ only in spelling",
    ],
    [
      "a member without a rack in a rack-aware cluster",
      { ...good, cluster: { ...(good["cluster"] as unknown as object), rackAware: true } },
      "has no rack in a rack-aware cluster",
    ],
    [
      "a failed member that is still joining",
      { ...good, members: [{ ...member, status: "joining", failedAt: 1 }] },
      "has failed without ever having taken part",
    ],
    ["no administrator", { ...good, users: [] }, "there is no administrator"],
    [
      "a duplicate user uid",
      { ...good, users: [user, { ...user, name: "twin" }] },
      "two uids of users are equal",
    ],
    [
      "a token with `usedAt` but no `usedBy`",
      { ...good, tokens: [{ ...token, usedAt: 9 }] },
      "is used and not used",
    ],
    [
      "a token that was used when it had expired",
      { ...good, tokens: [{ ...token, usedBy: "p", usedAt: 90_000 }] },
      "used out of its time",
    ],
    [
      "a token that expires before creation",
      { ...good, tokens: [{ ...token, expiresAt: 1 }] },
      "out of its time",
    ],
    ["a duplicate token id", { ...good, tokens: [token, token] }, "two tokens have the same key"],
    [
      "a retained acknowledged result",
      {
        ...good,
        sessions: [
          { peer: "p", session: 1, ack: 2, results: [{ seq: 1, index: 1, result: { ok: true, value: {} } }] },
        ],
      },
      "the response 1 should have been evicted",
    ],
  ])("%s", (_what, value, reason) => {
    const text = value === undefined ? "{" : JSON.stringify(value);
    expect(() => decodeState(text)).toThrow(reason);
  });
});
