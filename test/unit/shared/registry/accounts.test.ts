import { beforeEach, describe, expect, test } from "vitest";

import { LOGIN_TOKENS_MAX, TOKEN_RETENTION_MS, TOKENS_MAX, USERS_MAX } from "#shared/registry/limits.ts";
import { epochMs } from "#shared/lib/time.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { objectsCreatedBy } from "#shared/registry/queries/objects-created-by-user.ts";
import { encodeState } from "#shared/registry/snapshot-codec.ts";
import type { JoinToken } from "#shared/registry/records/join-token.ts";
import { kindOf, makeCluster, makeMember, RegistryLog, VERIFIER } from "#test/support/registry-log.ts";

const ADMIN = "admin@example.com";
const KEYS = { stored_key: "c3Q=", server_key: "c2s=" };

const token = (id: string, ttl_ms = 1000): Command => ({
  type: "token.create",
  id,
  keys: KEYS,
  ttl_ms,
  created_by: ADMIN,
  note: "for host 2",
});

function cluster(): RegistryLog {
  const log = new RegistryLog();
  log.must(makeCluster());
  return log;
}

describe("users", () => {
  test("are created with the next uid and the given fields", () => {
    const log = cluster();
    const created = log.apply(
      { type: "user.create", name: "vera", role: "viewer", verifier: VERIFIER, display_name: "Vera" },
      { at: 700 },
    );
    expect(created).toMatchObject({
      result: { ok: true, value: { uid: 2 } },
      changes: [{ topic: "users", op: "set", id: "vera" }],
    });
    expect(log.state.users.get("vera")).toEqual({
      uid: 2,
      name: "vera",
      role: "viewer",
      verifier: VERIFIER,
      createdAt: 700,
      passwordAt: 700,
      displayName: "Vera",
      emailAlerts: false,
      from: [{ by: "agent", at: 700 }],
    });
  });

  test("have unique names, and uids are never reused", () => {
    const log = cluster();
    const vera: Command = { type: "user.create", name: "vera", role: "admin", verifier: VERIFIER };
    log.must(vera);
    expect(log.apply(vera).result).toEqual({
      ok: false,
      refusal: { kind: "user_exists", facts: { name: "vera" } },
    });
    log.must({ type: "user.delete", name: "vera" });
    expect(log.must(vera)).toEqual({ uid: 3 });
  });

  test("are limited to USERS_MAX", () => {
    const log = cluster();
    const admin = log.state.users.get(ADMIN);
    if (admin === undefined) throw new Error("no administrator");
    for (let n = 1; n < USERS_MAX; n += 1) log.state.users.set(`u${n}`, { ...admin, name: `u${n}` });
    const create: Command = { type: "user.create", name: "one more", role: "admin", verifier: VERIFIER };
    expect(log.apply(create).result).toMatchObject({
      refusal: { kind: "limit_reached", facts: { what: "users", limit: USERS_MAX } },
    });
  });

  test("an update changes only the given fields; only a new password sets passwordAt", () => {
    const log = cluster();
    log.must({ type: "user.create", name: "vera", role: "viewer", verifier: VERIFIER });
    const before = log.state.users.get("vera");
    log.apply({ type: "user.update", name: "vera", role: "admin", email_alerts: true }, { at: 800 });
    expect(log.state.users.get("vera")).toEqual({
      ...before,
      role: "admin",
      emailAlerts: true,
      from: [{ by: "agent", at: 800 }],
    });
    const verifier = { ...VERIFIER, salt: "bmV3" };
    log.apply({ type: "user.update", name: "vera", verifier }, { at: 900 });
    expect(log.state.users.get("vera")).toMatchObject({ verifier, passwordAt: 900, role: "admin" });
    const nothing = log.apply({ type: "user.update", name: "vera", email_alerts: true });
    expect(nothing).toMatchObject({ result: { ok: true, value: { uid: 2 } }, changes: [] });
  });

  test("rejects updating or deleting an unknown user", () => {
    const log = cluster();
    for (const type of ["user.update", "user.delete"] as const) {
      expect(log.apply({ type, name: "nobody" }).result).toEqual({
        ok: false,
        refusal: { kind: "user_not_found", facts: { name: "nobody" } },
      });
    }
  });

  test("the last administrator cannot be demoted or deleted", () => {
    const log = cluster();
    const demote: Command = { type: "user.update", name: ADMIN, role: "viewer" };
    const remove: Command = { type: "user.delete", name: ADMIN };
    log.must({ type: "user.create", name: "vera", role: "viewer", verifier: VERIFIER });
    for (const [command, what] of [
      [demote, `demote ${ADMIN}`],
      [remove, `delete ${ADMIN}`],
    ] as const) {
      const before = log.state.users.get(ADMIN);
      expect(log.apply(command).result).toEqual({
        ok: false,
        refusal: { kind: "change_refused", facts: { what, reason: "it is the last administrator" } },
      });
      expect(log.state.users.get(ADMIN)).toBe(before);
    }
    log.must({ type: "user.update", name: ADMIN, display_name: "still one" });
    log.must({ type: "user.update", name: "vera", role: "admin" });
    log.must(remove);
    expect(kindOf(log.apply({ type: "user.delete", name: "vera" }))).toBe("change_refused");
  });
});

describe("a write by a logged-in user", () => {
  const VERA = "vera";
  const zone = (name: string): Command => ({ type: "zone.create", name });

  /** Creates a cluster with the administrator Vera and returns the envelope fields of her login. */
  function withVera() {
    const log = cluster();
    log.must({ type: "user.create", name: VERA, role: "admin", verifier: VERIFIER });
    return { log, asked: { by: VERA, login: { uid: 2, salt: VERIFIER.salt } } };
  }

  const REVOCATIONS: readonly [string, Command, string][] = [
    ["deleted", { type: "user.delete", name: VERA }, "unauthenticated"],
    ["demoted", { type: "user.update", name: VERA, role: "viewer" }, "forbidden"],
    [
      "given another password",
      { type: "user.update", name: VERA, verifier: { ...VERIFIER, salt: "another" } },
      "unauthenticated",
    ],
  ];

  test.each(REVOCATIONS)("is refused once the user was %s", (_what, end, kind) => {
    const { log, asked: caller } = withVera();
    expect(log.apply(zone("before"), { ...caller, key: "k" }).result).toMatchObject({ ok: true });
    log.must(end);
    expect(kindOf(log.apply(zone("after"), caller))).toBe(kind);
    expect(kindOf(log.apply(zone("before"), { ...caller, key: "k" }))).toBe(kind);
    expect(log.state.zones.size).toBe(1);
  });

  test("is rejected if the user was recreated under the same name", () => {
    const { log, asked: caller } = withVera();
    log.must({ type: "user.delete", name: VERA });
    log.must({ type: "user.create", name: VERA, role: "admin", verifier: VERIFIER });
    expect(kindOf(log.apply(zone("after"), caller))).toBe("unauthenticated");
  });
});

describe("join tokens", () => {
  test("are stored with their derived keys; change events carry only the id", () => {
    const log = cluster();
    const created = log.apply(token("t"), { at: 5000 });
    expect(created.result).toEqual({ ok: true, value: { expires_at: 6000 } });
    expect(created.changes).toEqual([{ index: 2, at: 5000, topic: "tokens", op: "set", id: "t" }]);
    expect(log.state.tokens.get("t")).toEqual({
      id: "t",
      keys: KEYS,
      note: "for host 2",
      createdBy: ADMIN,
      createdAt: 5000,
      expiresAt: 6000,
      usedBy: null,
      usedAt: null,
    });
  });

  test("are deleted if unused when their creator is deleted or demoted", () => {
    for (const end of [
      { type: "user.delete", name: "vera" },
      { type: "user.update", name: "vera", role: "viewer" },
    ] as const) {
      const log = cluster();
      log.must({ type: "user.create", name: "vera", role: "admin", verifier: VERIFIER });
      for (const id of ["hers", "used"]) log.must({ ...token(id), created_by: "vera" } as Command);
      log.must(token("another's"));
      log.must({ type: "member.add", member: makeMember(2), token: "used" });
      log.must({ type: "user.update", name: "vera", display_name: "Vera" });
      expect(log.state.tokens.has("hers")).toBe(true);
      const { changes } = log.apply(end);
      expect([...log.state.tokens.keys()].sort()).toEqual(["another's", "used"]);
      expect(changes).toContainEqual(expect.objectContaining({ topic: "tokens", op: "delete", id: "hers" }));
    }
  });

  test("have unique ids and are deleted on revocation", () => {
    const log = cluster();
    log.must(token("t"));
    expect(log.apply(token("t")).result).toEqual({
      ok: false,
      refusal: { kind: "bad_request", facts: { field: "id", rule: "is in use" } },
    });
    const revoked = log.apply({ type: "token.revoke", id: "t" });
    expect(revoked.changes).toMatchObject([{ topic: "tokens", op: "delete", id: "t" }]);
    expect(log.apply({ type: "token.revoke", id: "t" }).result).toEqual({
      ok: false,
      refusal: { kind: "token_not_found", facts: { token: "t" } },
    });
  });

  test("are purged in id order a retention period after expiry or use", () => {
    const log = cluster();
    log.apply(token("z-expired", 1000), { at: 10_000 });
    log.apply(token("b-used", 60_000), { at: 10_000 });
    log.apply({ type: "member.add", member: makeMember(2), token: "b-used" }, { at: 11_000 });
    log.apply(token("later", 60_000), { at: 11_000 });
    log.apply(token("x"), { at: 11_000 + TOKEN_RETENTION_MS - 1 });
    expect([...log.state.tokens.keys()].toSorted()).toEqual(["b-used", "later", "x", "z-expired"]);
    const applied = log.apply(token("y"), { at: 11_000 + TOKEN_RETENTION_MS });
    expect(applied.changes.map(({ op, id }) => `${op} ${id}`)).toEqual([
      "delete b-used",
      "delete z-expired",
      "set y",
    ]);
    expect([...log.state.tokens.keys()].toSorted()).toEqual(["later", "x", "y"]);
  });

  test("are limited to TOKENS_MAX; purging frees slots, and a rejection purges nothing", () => {
    const log = cluster();
    log.apply(token("old"), { at: 1000 });
    const old = log.state.tokens.get("old") as JoinToken;
    for (let n = 1; n < TOKENS_MAX; n += 1) log.state.tokens.set(`t${n}`, { ...old, id: `t${n}` });
    const full = encodeState({ ...log.state, index: 0, sessions: new Map() });
    expect(log.apply(token("new"), { at: 2000 }).result).toMatchObject({
      refusal: { kind: "limit_reached", facts: { what: "join tokens", limit: TOKENS_MAX } },
    });
    expect(JSON.parse(encodeState(log.state))).toMatchObject({
      tokens: (JSON.parse(full) as { tokens: object[] }).tokens,
    });
    expect(log.apply(token("new"), { at: 2000 + TOKEN_RETENTION_MS }).result).toMatchObject({ ok: true });
    expect([...log.state.tokens.keys()]).toEqual(["new"]);
  });
});

describe("cluster and member configuration", () => {
  const configure = (more: object): Command => ({ type: "cluster.configure", ...more });

  test("cluster.configure replaces the given fields and merges the policy", () => {
    const log = cluster();
    log.must(configure({ policy: { default_shards_placement: "dense" }, license: "a" }));
    log.must(configure({ policy: { shards_overbooking: false }, dns_suffixes: [{ name: "a.example" }] }));
    log.must(configure({ trusted_ca: "pem", repair_policy: "open" }));
    expect(log.state.cluster).toMatchObject({
      policy: {
        default_shards_placement: "dense",
        shards_overbooking: false,
        default_sharded_proxy_policy: "all-master-shards",
      },
      license: "a",
      dnsSuffixes: [{ name: "a.example" }],
      trustedCa: "pem",
      settings: { repairPolicy: "open", candidatePoolSize: 10 },
    });
    log.must(configure({ license: "", dns_suffixes: [] }));
    expect(log.state.cluster).toMatchObject({ license: "", dnsSuffixes: [], trustedCa: "pem" });
    expect(log.apply(configure({ license: "", policy: { shards_overbooking: false } })).changes).toEqual([]);
  });

  test("rack awareness requires a rack on every member and cannot be disabled", () => {
    const log = cluster();
    const refusal = (reason: string): object => ({
      refusal: { kind: "change_refused", facts: { what: "change rack awareness", reason } },
    });
    expect(log.apply(configure({ rack_aware: true, license: "b" })).result).toMatchObject(
      refusal("these members have no rack_id: tnt1.public.i"),
    );
    expect(log.state.cluster?.license).toBe("");
    log.must({ type: "member.configure", peer: "peer-1", rack_id: "a" });
    log.must(configure({ rack_aware: true }));
    log.must(configure({ rack_aware: true }));
    expect(log.apply(configure({ rack_aware: false })).result).toMatchObject(
      refusal("it cannot be switched off again"),
    );
  });

  test("member.configure changes only the given fields", () => {
    const log = cluster();
    const before = log.state.members.get("peer-1");
    const passed = {
      addr: "10.7.7.7",
      external_addrs: ["10.1.1.1"],
      second_rack_id: "two",
      accept_servers: false,
      max_listeners: 5,
      max_redis_servers: 6,
    };
    for (const [field, value] of Object.entries(passed)) {
      log.must({ type: "member.configure", peer: "peer-1", [field]: value });
    }
    expect(log.state.members.get("peer-1")).toEqual({
      ...before,
      ...passed,
      addrIndex: expect.any(Number),
      changedAt: log.state.at,
    });
    expect(log.apply({ type: "member.configure", peer: "peer-1", ...passed }).changes).toEqual([]);
    expect(kindOf(log.apply({ type: "member.configure", peer: "peer-9" }))).toBe("member_not_found");
  });
});

describe("login tokens", () => {
  const login = { uid: 1, salt: VERIFIER.salt };
  const made = (id: string, parent?: string, ttl_ms = 1000): Command => ({
    type: "login_token.create",
    id,
    keys: KEYS,
    user: ADMIN,
    login,
    ttl_ms,
    ...(parent === undefined ? {} : { parent }),
  });
  const clusterAtLevel3 = (): RegistryLog => {
    const log = cluster();
    log.must({ type: "member.update", peer: "peer-1" });
    return log;
  };

  test("a derived token expires no later than its parent", () => {
    const log = clusterAtLevel3();
    log.apply(made("a"), { at: 5000 });
    log.apply(made("b", "a", 60_000), { at: 5500 });
    expect(log.state.loginTokens.get("b")).toMatchObject({ parent: "a", expiresAt: 6000 });
    expect(kindOf(log.apply(made("c", "a"), { at: 6000 }))).toBe("unauthenticated");
    expect(kindOf(log.apply(made("c", "nobody's"), { at: 6000 }))).toBe("unauthenticated");
  });

  test("derived tokens cannot evict their parent and are revoked with it", () => {
    const log = clusterAtLevel3();
    log.must(made("first", undefined, 60_000));
    for (let n = 0; n < LOGIN_TOKENS_MAX + 5; n += 1) log.must(made(`t${n}`, "first"));
    expect([log.state.loginTokens.size, log.state.loginTokens.has("first")]).toEqual([
      LOGIN_TOKENS_MAX,
      true,
    ]);
    log.must({ type: "login_token.revoke", id: "first" });
    expect(log.state.loginTokens.size).toBe(0);
  });
});

describe("changes made with a stolen password", () => {
  const ANN = "ann";
  const since = 5000;
  const fresh = { ...VERIFIER, salt: "bmV3" };
  const user = (name: string, role: "admin" | "viewer" = "admin"): Command => ({
    type: "user.create",
    name,
    role,
    verifier: VERIFIER,
  });
  const joinToken = (id: string, created_by: string): Command =>
    ({ ...token(id, 60_000), created_by }) as Command;
  const receiver = (n: number, by: string): Command => ({
    type: "receiver.create",
    key: `key-${n}`,
    id: `id-${n}`,
    name: `r${n}`,
    kind: "message",
    cluster: null,
    action: null,
    params: {},
    by,
    uid: null,
  });
  let log: RegistryLog;
  const applyAs = (by: string, at: number, command: Command): void => {
    expect(log.apply(command, { by, at }).result, JSON.stringify(command)).toMatchObject({ ok: true });
  };

  beforeEach(() => {
    log = cluster();
    log.must({ type: "member.update", peer: "peer-1" });
    applyAs(ADMIN, 1000, user(ANN));
    applyAs(ADMIN, 1000, user("bob"));
    applyAs(ADMIN, 1000, user("vera", "viewer"));
    applyAs(ANN, 2000, user("honest"));
    applyAs(ANN, 2000, receiver(1, ANN));
    // The following commands run after Ann's password was stolen.
    applyAs(ANN, 6000, user("x"));
    applyAs("x", 6100, user("y"));
    applyAs("x", 6200, { type: "user.update", name: "vera", role: "admin" });
    applyAs("vera", 6300, receiver(2, "vera"));
    applyAs("y", 6400, joinToken("t", "y"));
    applyAs("y", 6400, { type: "member.add", member: makeMember(2) });
    applyAs("honest", 6500, user("of the honest one"));
    applyAs("honest", 6500, receiver(3, "honest"));
  });

  test("are traced through the accounts that the attacker created or promoted", () => {
    applyAs("y", 6600, { type: "user.delete", name: "x" });
    const made = objectsCreatedBy(log.state, ANN, epochMs(since));
    const names = (all: readonly { readonly name: string }[]) => all.map(({ name }) => name);
    expect(names(made.users)).toEqual(["y"]);
    expect(names(made.changed)).toEqual(["vera"]);
    expect(names(made.receivers)).toEqual(["r2"]);
    expect(made.tokens.map(({ id }) => id)).toEqual(["t"]);
    expect(made.members.map(({ peer }) => peer)).toEqual(["peer-2"]);
  });

  test("are reverted by user.revoke, which also ends the user's logins", () => {
    const login = { uid: log.state.users.get(ANN)?.uid ?? 0, salt: VERIFIER.salt };
    applyAs(ANN, 6600, { type: "login_token.create", id: "l", keys: KEYS, user: ANN, login, ttl_ms: 60_000 });
    expect(kindOf(log.apply({ type: "user.revoke", name: ANN, since }))).toBe("bad_request");
    applyAs("local", 7000, { type: "user.revoke", name: ANN, since, verifier: fresh });
    const { users, receivers, tokens, loginTokens, members } = log.state;
    expect([...users.keys()]).toEqual([ADMIN, ANN, "bob", "vera", "honest", "of the honest one"]);
    expect(users.get("vera")).toMatchObject({ role: "viewer", verifier: { stored_key: "" } });
    expect([...receivers.values()].map(({ name }) => name)).toEqual(["r1", "r3"]);
    expect([tokens.size, loginTokens.size, members.size]).toEqual([0, 0, 2]);
    const late = log.apply(user("z"), { by: ANN, login });
    expect(kindOf(late)).toBe("unauthenticated");
  });

  test("are not reverted if no administrator would remain", () => {
    for (const name of [ADMIN, "bob", "honest", "of the honest one", ANN])
      applyAs("x", 6700, { type: "user.delete", name });
    const refused = log.apply({ type: "user.revoke", name: ANN, since }, { at: 7000 });
    expect(refused.result).toMatchObject({ refusal: { kind: "change_refused" } });
  });
});
