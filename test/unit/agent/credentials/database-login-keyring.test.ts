import { beforeEach, describe, expect, test } from "vitest";

import { LoginKey } from "#agent/credentials/database-login-cipher.ts";
import { LoginEncryption } from "#agent/credentials/database-login-keyring.ts";
import type { SubmitOptions } from "#agent/ports/registry.ts";
import type { CommandOf } from "#shared/registry/command-catalog.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";
import { makeCluster, makeMember } from "#test/support/registry-log.ts";

const BY: SubmitOptions = { by: "admin@example.com" };
const LOGINS = { user: "shop:secret", repl_user: "copier:secret" };

let clock: FakeClock;
let registry: LocalRegistry;
let keys: Map<string, LoginKey>;
let added: () => void;
let requestedKeys: string[];
let logins: LoginEncryption;
const key = LoginKey.generate();

beforeEach(async () => {
  clock = new FakeClock();
  registry = new LocalRegistry({ clock });
  keys = new Map([[key.id, key]]);
  requestedKeys = [];
  logins = new LoginEncryption({
    registry,
    files: {
      keys,
      onAdded: (listener) => {
        added = listener;
        return new DisposableStack();
      },
    },
    exchange: { isLost: (id) => id === "lost", requestKey: (id) => requestedKeys.push(id) },
    clock,
  });
  await registry.submit(makeCluster(makeMember(1)), BY);
  await registry.submit({ type: "zone.create", name: "zone" }, BY);
});

const activateKey = (one = key, instead_of: string | null = null) =>
  registry.submit({ type: "login_key.use", id: one.id, instead_of, as_of: 0 }, BY);
const REGISTER: CommandOf<"node.register"> = {
  type: "node.register",
  uuid: "uuid-1",
  zone_id: 1,
  uri: "u:1",
  cfg: {},
  ...LOGINS,
};
const node = () => {
  const found = registry.state.nodes.get("uuid-1");
  if (found === undefined) throw new Error("the node is not registered");
  return found;
};

describe("a command with logins", () => {
  test("is stored encrypted and decrypts to the original", async () => {
    await activateKey();
    await logins.submit(REGISTER, BY);
    expect(JSON.stringify(registry.state.nodes.get("uuid-1"))).not.toContain("secret");
    expect(logins.open(node())).toMatchObject({ user: LOGINS.user, replUser: LOGINS.repl_user });
    expect(logins.status()).toEqual({ encrypted: true, reason: null, unreadable: [] });
  });

  test("waits for the cluster's first key", async () => {
    const submitted = logins.submit(REGISTER, BY);
    await clock.advance(1000);
    expect(registry.state.nodes.size).toBe(0);
    await activateKey();
    await submitted;
    expect(node().user).toHaveProperty("sealed");
  });

  test("proceeds when the key is activated by a snapshot", async () => {
    const submitted = logins.submit(REGISTER, BY);
    await clock.advance(1000);
    registry.applyAsSnapshot({ type: "login_key.use", id: key.id, instead_of: null, as_of: 0 });
    await submitted;
    expect(node().user).toHaveProperty("sealed");
  });

  test("waits for a key to be fetched from other members", async () => {
    await activateKey();
    keys.clear();
    const submitted = logins.submit(REGISTER, BY);
    await clock.advance(1000);
    keys.set(key.id, key);
    added();
    await submitted;
    expect(node().user).toHaveProperty("sealed");
  });

  test("is rejected and not stored if no key arrives in time", async () => {
    const submitted = expect(logins.submit(REGISTER, BY)).rejects.toMatchObject({
      kind: "logins_unavailable",
    });
    await clock.advance(10_000);
    await submitted;
    expect(registry.state.nodes.size).toBe(0);
  });
});

test("an idempotent retry returns the original result across encryption key changes", async () => {
  await activateKey();
  const once = { ...BY, key: "k" };
  const first = await logins.submit(REGISTER, once);
  expect(await logins.submit(REGISTER, once)).toEqual(first);
  const change = { type: "node.update", uuid: "uuid-1", user: "shop:other" } as const;
  const second = await logins.submit(change, { ...BY, key: "other" });
  const newer = LoginKey.generate();
  keys.set(newer.id, newer);
  await activateKey(newer, key.id);
  expect(await logins.submit(change, { ...BY, key: "other" })).toEqual(second);
  const another = logins.submit({ ...change, user: "shop:third" }, { ...BY, key: "other" });
  await expect(another).rejects.toMatchObject({ kind: "idempotency_key_reused" });
  expect(logins.open(node()).user).toBe("shop:other");
});

describe("an encrypted login", () => {
  beforeEach(async () => {
    await activateKey();
    await logins.submit(REGISTER, BY);
  });

  test("with a missing key is reported and becomes readable once the key is fetched", () => {
    keys.clear();
    expect(() => logins.open(node())).toThrow(/is requesting it from the other members/);
    expect(requestedKeys).toEqual([key.id]);
    expect(logins.status()).toMatchObject({ unreadable: ["tnt1.public.i:tnt1"] });
    keys.set(key.id, key);
    expect(logins.open(node()).user).toBe(LOGINS.user);
  });

  test("cannot be decrypted for another node", () => {
    expect(() => logins.open({ ...node(), uuid: "uuid-2" })).toThrow(
      /the stored credentials of .* are damaged/,
    );
  });

  test("stays readable when its registration moves to a new uuid", () => {
    const { user } = node();
    if (typeof user !== "object") throw new Error("it is in clear text");
    const moved = { uuid: "uuid-2", zoneId: 1, uri: "u:1", cfg: {}, hostname: "h", name: "n" };
    expect(logins.open({ ...moved, user: { ...user, node: "uuid-1" } }).user).toBe(LOGINS.user);
  });
});

test("a login encrypted in advance decrypts only for its target node", async () => {
  await activateKey();
  const user = await logins.encrypt("default:secret", "db");
  expect(JSON.stringify(user)).not.toContain("secret");
  const on = (uuid: string) => () =>
    logins.open({ uuid, user, zoneId: 1, uri: "", cfg: {}, hostname: "", name: "" }).user;
  expect(on("db")()).toBe("default:secret");
  expect(on("other")).toThrow(expect.objectContaining({ kind: "logins_unavailable" }));
});

test("extra logins whose key is lost do not block a node whose other logins were set again", async () => {
  await registry.submit(REGISTER, BY);
  const withKey = (id: string) => ({
    ...node(),
    extraLogins: { sealed: key.encrypt("{}", { node: "", field: "user" }).replace(key.id, id) },
  });
  expect(logins.open(withKey("lost"))).toEqual(node());
  expect(() => logins.open(withKey("late"))).toThrow("does not have the encryption key yet");
});
