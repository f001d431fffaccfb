import { QueuedLoginThrottle } from "#agent/credentials/login-throttle.ts";
import { beforeEach, describe, expect, test } from "vitest";

import { parseBasic } from "#agent/api/auth/basic-auth-header.ts";
import { PasswordVerifier } from "#agent/api/auth/password-verifier.ts";
import type { Principal } from "#agent/api/ports.ts";
import { VERIFIED_CREDENTIALS_MAX } from "#shared/lib/limits.ts";
import type { User } from "#shared/registry/records/user.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { basic } from "#test/support/fakes/fake-api.ts";
import { FakePasswords } from "#test/support/fakes/fake-passwords.ts";

const MINUTE_MS = 60_000;

describe("per-connection login cache", () => {
  const ANN = basic("ann", "secret").authorization;
  const connection = {};
  let clock: FakeClock;
  let passwords: FakePasswords;
  let users: Map<string, User>;
  let verifier: PasswordVerifier;
  /** Users committed in the cluster but not yet applied on this agent. */
  let committed: User[];

  function addUser(name: string, password: string): User {
    const user: User = {
      uid: users.size + 1,
      name,
      role: "admin",
      verifier: passwords.verifier(password),
      createdAt: clock.now(),
      passwordAt: clock.now(),
      displayName: "",
      emailAlerts: false,
    };
    users.set(name, user);
    return user;
  }

  async function check(header: string, from: object = connection): Promise<Principal> {
    const credentials = parseBasic(header);
    if (credentials === null) throw new Error("no credentials");
    return verifier.check(credentials, { source: "10.0.0.1", connection: from, header });
  }

  beforeEach(async () => {
    clock = new FakeClock();
    passwords = new FakePasswords();
    users = new Map();
    committed = [];
    const catchUp = async (): Promise<void> => {
      for (const user of committed) users.set(user.name, user);
    };
    verifier = new PasswordVerifier({
      clock,
      passwords,
      loginThrottle: new QueuedLoginThrottle({ clock }),
      users: () => users,
      catchUp,
    });
    addUser("ann", "secret");
    await check(ANN);
    await check(ANN);
    expect(verifier.cachedPrincipal(connection, ANN)).toMatchObject({ name: "ann", role: "admin" });
  });

  test("misses for another connection or a different header", () => {
    expect(verifier.cachedPrincipal({}, ANN)).toBeNull();
    expect(verifier.cachedPrincipal(connection, basic("ann", "secreT").authorization)).toBeNull();
    expect(verifier.cachedPrincipal(connection, `${ANN} `)).toBeNull();
    expect(verifier.cachedPrincipal(connection, ANN.slice(0, -1))).toBeNull();
  });

  test("holds only the last login, so users who share a connection are never confused", async () => {
    addUser("bob", "secret");
    const bob = basic("bob", "secret").authorization;
    await check(bob);
    await check(bob);
    expect(verifier.cachedPrincipal(connection, bob)?.name).toBe("bob");
    expect(verifier.cachedPrincipal(connection, ANN)).toBeNull();
  });

  test("does not cache a wrong password and keeps the previous entry", async () => {
    const wrong = basic("ann", "Secret").authorization;
    for (let i = 0; i < 2; i += 1) await expect(check(wrong)).rejects.toThrow();
    expect(verifier.cachedPrincipal(connection, wrong)).toBeNull();
    expect(verifier.cachedPrincipal(connection, ANN)?.name).toBe("ann");
  });

  test("accepts a user or password found by catching up, without counting a failed login", async () => {
    const known = users.get("ann");
    for (let i = 0; i < 40; i += 1) {
      const name = i % 2 === 0 ? "ann" : `new-${i}`;
      committed = [addUser(name, `secret-${i}`)];
      if (name === "ann" && known !== undefined) users.set("ann", known);
      else users.delete(name);
      expect((await check(basic(name, `secret-${i}`).authorization, {})).name).toBe(name);
    }
  });

  test("is invalidated by a password change", async () => {
    addUser("ann", "new");
    expect(verifier.cachedPrincipal(connection, ANN)).toBeNull();
    await expect(check(ANN)).rejects.toThrow();
    expect(verifier.cachedPrincipal(connection, ANN)).toBeNull();
  });

  test("is invalidated by deleting the user, even if the name is reused", () => {
    users.delete("ann");
    expect(verifier.cachedPrincipal(connection, ANN)).toBeNull();
    addUser("ann", "secret");
    expect(verifier.cachedPrincipal(connection, ANN)).toBeNull();
  });

  test("is invalidated by a role change, and the next login has the new role", async () => {
    const user = users.get("ann");
    if (user === undefined) throw new Error("no ann");
    users.set("ann", { ...user, role: "viewer" });
    expect(verifier.cachedPrincipal(connection, ANN)).toBeNull();
    expect((await check(ANN)).role).toBe("viewer");
    expect(verifier.cachedPrincipal(connection, ANN)?.role).toBe("viewer");
  });

  test("expires five minutes after hashing, regardless of use", async () => {
    const { hashes } = passwords;
    await clock.advance(5 * MINUTE_MS - 1);
    expect(verifier.cachedPrincipal(connection, ANN)?.name).toBe("ann");
    await check(ANN);
    expect(passwords.hashes).toBe(hashes);
    await clock.advance(1);
    expect(verifier.cachedPrincipal(connection, ANN)).toBeNull();
    await check(ANN);
    expect(passwords.hashes).toBe(hashes + 1);
  });

  test("is invalidated by eviction from the global credentials cache", async () => {
    for (let i = 0; i < VERIFIED_CREDENTIALS_MAX; i += 1) {
      addUser(`user-${i}`, "secret");
      if (i === VERIFIED_CREDENTIALS_MAX - 1)
        expect(verifier.cachedPrincipal(connection, ANN)).not.toBeNull();
      await check(basic(`user-${i}`, "secret").authorization, {});
    }
    expect(verifier.cachedPrincipal(connection, ANN)).toBeNull();
  });

  test("charges the password check to the source address", () => {
    expect(passwords.lastCaller).toBe("10.0.0.1");
  });
});

describe("during a distributed brute-force attack on a user", () => {
  let clock: FakeClock;
  let verifier: PasswordVerifier;
  let hashes: FakePasswords;

  /** Returns a login's immediate outcome: the role, the error kind, or a marker if still pending. */
  async function tryLogin(password: string, source: string, name = "ann"): Promise<string> {
    const { authorization: header } = basic(name, password);
    const credentials = { username: name, password };
    const response = Promise.resolve()
      .then(() => verifier.check(credentials, { source, connection: {}, header }))
      .then(
        ({ role }) => role,
        (error: unknown) => (error as { readonly kind: string }).kind,
      );
    const later = clock.advance(0).then(() => "no answer");
    return Promise.race([response, later]);
  }

  beforeEach(async () => {
    clock = new FakeClock();
    hashes = new FakePasswords();
    const ann: User = {
      uid: 1,
      name: "ann",
      role: "admin",
      verifier: hashes.verifier("secret"),
      createdAt: clock.now(),
      passwordAt: clock.now(),
      displayName: "",
      emailAlerts: false,
    };
    verifier = new PasswordVerifier({
      clock,
      passwords: hashes,
      loginThrottle: new QueuedLoginThrottle({ clock }),
      users: () => new Map([["ann", ann]]),
      catchUp: async () => undefined,
    });
    expect(await tryLogin("secret", "home")).toBe("admin");
    for (let n = 0; n < 30; n += 1)
      expect(await tryLogin(`guess ${n}`, `10.0.0.${n}`, n % 2 === 0 ? "ann" : "Ann")).toBe(
        "unauthenticated",
      );
    // After this failure, further login attempts must wait in the queue.
    expect(await tryLogin("guess", "10.0.1.1")).toBe("unauthenticated");
  });

  test("delays right and wrong passwords alike from a new address, whatever the username's case", async () => {
    for (const [n, name] of ["ann", "ANN"].entries())
      for (const password of ["secret", "wrong"])
        expect(await tryLogin(password, `10.0.2.${n} ${password}`, name)).toBe("no answer");
  });

  test("admits the user immediately from a known address, even after the cached login expires", async () => {
    expect(await tryLogin("secret", "home")).toBe("admin");
    await clock.advance(5 * MINUTE_MS);
    expect(await tryLogin("guess", "10.0.1.2")).toBe("unauthenticated");
    expect(await tryLogin("secret", "home")).toBe("admin");
  });

  test("admits the user from a new address after the queue delay", async () => {
    const { authorization: header } = basic("ann", "secret");
    const from = { source: "a café", connection: {}, header };
    const late = verifier.check({ username: "ann", password: "secret" }, from);
    await clock.advance(2000);
    expect(await late).toMatchObject({ role: "admin" });
    expect(await tryLogin("secret", "a café")).toBe("admin");
  });
});
