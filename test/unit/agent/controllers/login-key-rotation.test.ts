import { beforeEach, expect, test } from "vitest";

import {
  encryptLogin,
  reencryptLogins,
  reencryptSecret,
  secretLocation,
} from "#agent/credentials/database-node-login-encryption.ts";
import { LoginKey } from "#agent/credentials/database-login-cipher.ts";
import { LoginEncryption } from "#agent/controllers/login-key-rotation.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { loginKeyOf } from "#shared/registry/queries/database-login-encryption.ts";
import { LOGIN_FIELDS } from "#shared/registry/records/database-node.ts";
import { LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { withReplicaSet } from "#test/support/fleet/replica-set-builder.ts";
import { secretContext } from "#shared/registry/records/secret.ts";
import { epochMs } from "#shared/lib/time.ts";
import { acmeKeysOf } from "#shared/registry/queries/site-certificates.ts";
import { ACCOUNT_CONTEXT, certificateContext } from "#shared/registry/records/site-certificate.ts";
import { valueCipher } from "#agent/credentials/value-cipher.ts";

const VOTERS = ["peer-1", "peer-2", "peer-3"];

let registry: LocalRegistry;
let controller: LoginEncryption;
let keys: Map<string, LoginKey>;
let alive: Set<string>;
/** Peers that accept a distributed key. */
let acceptingPeers: Set<string>;
let lost: boolean;
let nowMs: number;

beforeEach(async () => {
  registry = new LocalRegistry();
  registry.replace(withReplicaSet(["a", "b", "c"]).state);
  alive = new Set(VOTERS);
  acceptingPeers = new Set(VOTERS);
  keys = new Map();
  lost = false;
  nowMs = 0;
  const config = { voters: VOTERS, outgoing: [], learners: [] };
  controller = new LoginEncryption({
    registry: {
      submit: (command, options) => registry.submit(command, options),
      status: () => ({ ...registry.status(), config }),
    },
    keys: {
      held: keys,
      isLost: () => lost,
      distribute: async (peers) => {
        const key = LoginKey.generate();
        keys.set(key.id, key);
        return { id: key.id, holders: new Set([...peers].filter((peer) => acceptingPeers.has(peer))) };
      },
      reencrypt: (node, id) => reencryptLogins(node, keys, id),
      reencryptSecret: (secret, id) => reencryptSecret(secret, keys, id),
      cipherFor: (id) => valueCipher({ active: () => keys.get(id) ?? null, byId: (one) => keys.get(one) }),
    },
    log: new RecordingLog(),
  });
});

/** Runs the controller until the registry stops changing. */
async function runUntilStable(everyMs = 60_000): Promise<void> {
  for (let before = -1; before !== registry.state.index;) {
    before = registry.state.index;
    nowMs += everyMs;
    controller.run({ state: registry.state, alive, nowMs });
    await new Promise((resolve) => setImmediate(resolve));
  }
}
const submit = (command: Command) => registry.submit(command, { by: "agent" });
const activeKeyId = () => loginKeyOf(registry.state)?.id ?? null;

/** Returns all logins in the staged configuration and in the stored versions. */
function stored(): unknown[] {
  const { nodes, configVersions } = registry.state;
  const all = [...nodes.values(), ...[...configVersions.values()].flatMap((version) => version.nodes)];
  return all.flatMap((node) => LOGIN_FIELDS.map((field) => node[field])).filter((one) => one !== undefined);
}

test("activates a key only once all live voters and a quorum have it", async () => {
  acceptingPeers.delete("peer-3");
  await runUntilStable();
  expect(activeKeyId()).toBeNull();
  alive.delete("peer-3");
  acceptingPeers.delete("peer-2");
  alive.delete("peer-2");
  await runUntilStable();
  expect(activeKeyId()).toBeNull();
  acceptingPeers.add("peer-2");
  alive.add("peer-2");
  await runUntilStable();
  expect(keys.has(activeKeyId() ?? "")).toBe(true);
});

test("encrypts all plaintext logins, including stored versions, and then stays idle", async () => {
  await submit({ type: "node.update", uuid: "a", user: "shop:x", repl_user: "copier:x" });
  await submit({ type: "config.apply" });
  await submit({ type: "node.update", uuid: "b", user: "shop:x" });
  await submit({ type: "config.apply" });
  expect(stored()).toHaveLength(8);
  await runUntilStable();
  const id = activeKeyId() ?? "";
  for (const login of stored()) expect(login).toMatchObject({ sealed: expect.stringContaining(id) });
  const { index } = registry.state;
  await runUntilStable();
  expect(registry.state.index).toBe(index);
});

test("moves a database's extra logins to a new key, and reveals none of their text", async () => {
  registry.replace(withReplicaSet(["a", "b", "c"]).state);
  await runUntilStable();
  const former = LoginKey.generate();
  keys.set(former.id, former);
  const extra_logins = encryptLogin('{"logins":[]}', "a", "extraLogins", former);
  expect(Object.keys(extra_logins)).toEqual(["sealed"]);
  await submit({ type: "node.update", uuid: "a", extra_logins });
  await submit({ type: "config.apply" });
  await runUntilStable();
  const current = { sealed: expect.stringContaining(activeKeyId() ?? "") };
  expect(stored()).toEqual([current, current]);
});

test("replaces a lost key", async () => {
  await submit({ type: "node.update", uuid: "a", user: "shop:x" });
  await runUntilStable();
  const former = activeKeyId();
  keys.clear();
  lost = true;
  controller.run({ state: registry.state, alive, nowMs: (nowMs += 60_000) });
  await new Promise((resolve) => setImmediate(resolve));
  lost = false;
  await runUntilStable();
  expect(activeKeyId()).not.toBe(former);
  expect(keys.has(activeKeyId() ?? "")).toBe(true);
  // Undecryptable logins are left unchanged, because their key may be restored.
  expect(stored()).toMatchObject([{ sealed: expect.stringContaining(former ?? "") }]);
});

test("rotates the key after a member is removed, batching consecutive removals", async () => {
  await submit({ type: "node.update", uuid: "a", user: "shop:x" });
  await submit({ type: "config.apply" });
  await runUntilStable();
  const former = activeKeyId() ?? "";
  await submit({ type: "member.remove", peer: "peer-3" });
  await runUntilStable(200);
  const next = activeKeyId() ?? "";
  expect(next).not.toBe(former);
  expect(stored()).toHaveLength(2);
  for (const login of stored()) expect(login).toMatchObject({ sealed: expect.stringContaining(next) });

  await submit({ type: "member.remove", peer: "peer-2" });
  await runUntilStable(200);
  expect(activeKeyId()).toBe(next);
  await runUntilStable();
  expect([former, next]).not.toContain(activeKeyId());
});

test("replaces a key distributed before a removal but activated after it", async () => {
  await runUntilStable();
  const late = LoginKey.generate();
  keys.set(late.id, late);
  const asOf = registry.state.index;
  await submit({ type: "member.remove", peer: "peer-3" });
  await submit({ type: "login_key.use", id: late.id, instead_of: activeKeyId(), as_of: asOf });
  await runUntilStable();
  expect(activeKeyId()).not.toBe(late.id);
});

test("re-encrypts secrets under the new key after a host is removed", async () => {
  await runUntilStable();
  const location = secretLocation(secretContext("api-key"));
  const ciphertext = keys.get(activeKeyId() ?? "")?.encrypt("value", location) ?? "";
  await submit({ type: "secret.set", name: "api-key", ciphertext });
  await submit({ type: "member.remove", peer: "peer-3" });
  await runUntilStable();
  const rotated = registry.state.secrets.get("api-key")?.ciphertext ?? "";
  expect(rotated).not.toBe(ciphertext);
  expect(keys.get(activeKeyId() ?? "")?.decrypt(rotated, location)).toBe("value");
});

test("re-encrypts the keys of the ACME account, of certificates and of orders", async () => {
  await runUntilStable();
  const former = keys.get(activeKeyId() ?? "");
  const encrypted = (context: string) => former?.encrypt(context, secretLocation(context)) ?? "";
  const [name, thumbprint, at, url] = ["a.test", "t".repeat(43), epochMs(1), "https://ca"];
  const ciphertext = encrypted(ACCOUNT_CONTEXT);
  await submit({ type: "acme.set_account", directory: url, thumbprint, ciphertext, instead_of: null });
  await submit({ type: "acme.track_names", used: [name], unused: [], dropped: [], at });
  const partOf = (part: "issued" | "order") => ({
    name,
    thumbprint,
    at,
    ciphertext: encrypted(certificateContext(name, part)),
  });
  await submit({ type: "acme.issued", ...partOf("issued"), attempt: 0, expires_at: at });
  await submit({ type: "acme.ordered", ...partOf("order"), attempt: 1, url });
  await submit({ type: "member.remove", peer: "peer-3" });
  await runUntilStable();
  const key = keys.get(activeKeyId() ?? "");
  expect(key).not.toBe(former);
  expect(
    [...acmeKeysOf(registry.state)].map((one) => key?.decrypt(one.ciphertext, secretLocation(one.context))),
  ).toEqual(["acme account", "acme issued a.test", "acme order a.test"]);
});
