import { beforeEach, expect, test } from "vitest";

import { resealed } from "#agent/credentials/node-logins.ts";
import { LoginKey } from "#agent/credentials/login-key.ts";
import { LoginEncryption } from "#agent/duties/login-encryption.ts";
import type { Command } from "#shared/registry/commands.ts";
import { loginKeyOf } from "#shared/registry/queries/logins.ts";
import { LOGIN_FIELDS } from "#shared/registry/records/node.ts";
import { LocalRegistry } from "#test/support/local-registry.ts";
import { RecordingLog } from "#test/support/recording-log.ts";
import { withReplicaSet } from "#test/support/replica-set.ts";

const VOTERS = ["peer-1", "peer-2", "peer-3"];

let registry: LocalRegistry;
let duty: LoginEncryption;
let keys: Map<string, LoginKey>;
let alive: Set<string>;
/** Peers that accept a distributed key. */
let taking: Set<string>;
let lost: boolean;
let nowMs: number;

beforeEach(async () => {
  registry = new LocalRegistry();
  registry.replace(withReplicaSet(["a", "b", "c"]).state);
  alive = new Set(VOTERS);
  taking = new Set(VOTERS);
  keys = new Map();
  lost = false;
  nowMs = 0;
  const config = { voters: VOTERS, outgoing: [], learners: [] };
  duty = new LoginEncryption({
    registry: {
      submit: (command, options) => registry.submit(command, options),
      status: () => ({ ...registry.status(), config }),
    },
    keys: {
      held: keys,
      isLost: () => lost,
      spread: async (peers) => {
        const key = LoginKey.draw();
        keys.set(key.id, key);
        return { id: key.id, holders: new Set([...peers].filter((peer) => taking.has(peer))) };
      },
      reseal: (node, id) => resealed(node, keys, id),
    },
    log: new RecordingLog(),
  });
});

/** Runs the controller until the registry stops changing. */
async function turns(everyMs = 60_000): Promise<void> {
  for (let before = -1; before !== registry.state.index;) {
    before = registry.state.index;
    nowMs += everyMs;
    duty.run({ state: registry.state, alive, nowMs });
    await new Promise((resolve) => setImmediate(resolve));
  }
}
const submit = (command: Command) => registry.submit(command, { by: "agent" });
const inUse = () => loginKeyOf(registry.state)?.id ?? null;

/** Returns all logins in the staged configuration and in the stored versions. */
function stored(): unknown[] {
  const { nodes, configVersions } = registry.state;
  const all = [...nodes.values(), ...[...configVersions.values()].flatMap((version) => version.nodes)];
  return all.flatMap((node) => LOGIN_FIELDS.map((field) => node[field])).filter((one) => one !== undefined);
}

test("activates a key only once all live voters and a quorum have it", async () => {
  taking.delete("peer-3");
  await turns();
  expect(inUse()).toBeNull();
  alive.delete("peer-3");
  taking.delete("peer-2");
  alive.delete("peer-2");
  await turns();
  expect(inUse()).toBeNull();
  taking.add("peer-2");
  alive.add("peer-2");
  await turns();
  expect(keys.has(inUse() ?? "")).toBe(true);
});

test("encrypts all plaintext logins, including stored versions, and then stays idle", async () => {
  await submit({ type: "node.update", uuid: "a", user: "shop:x", repl_user: "copier:x" });
  await submit({ type: "config.apply" });
  await submit({ type: "node.update", uuid: "b", user: "shop:x" });
  await submit({ type: "config.apply" });
  expect(stored()).toHaveLength(8);
  await turns();
  const id = inUse() ?? "";
  for (const login of stored()) expect(login).toMatchObject({ sealed: expect.stringContaining(id) });
  const { index } = registry.state;
  await turns();
  expect(registry.state.index).toBe(index);
});

test("replaces a lost key", async () => {
  await submit({ type: "node.update", uuid: "a", user: "shop:x" });
  await turns();
  const former = inUse();
  keys.clear();
  lost = true;
  duty.run({ state: registry.state, alive, nowMs: (nowMs += 60_000) });
  await new Promise((resolve) => setImmediate(resolve));
  lost = false;
  await turns();
  expect(inUse()).not.toBe(former);
  expect(keys.has(inUse() ?? "")).toBe(true);
  // Undecryptable logins are left unchanged, because their key may be restored.
  expect(stored()).toMatchObject([{ sealed: expect.stringContaining(former ?? "") }]);
});

test("rotates the key after a member is removed, batching removals in quick succession", async () => {
  await submit({ type: "node.update", uuid: "a", user: "shop:x" });
  await submit({ type: "config.apply" });
  await turns();
  const former = inUse() ?? "";
  await submit({ type: "member.remove", peer: "peer-3" });
  await turns(200);
  const next = inUse() ?? "";
  expect(next).not.toBe(former);
  expect(stored()).toHaveLength(2);
  for (const login of stored()) expect(login).toMatchObject({ sealed: expect.stringContaining(next) });

  await submit({ type: "member.remove", peer: "peer-2" });
  await turns(200);
  expect(inUse()).toBe(next);
  await turns();
  expect([former, next]).not.toContain(inUse());
});

test("replaces a key distributed before a removal but activated after it", async () => {
  await turns();
  const late = LoginKey.draw();
  keys.set(late.id, late);
  const asOf = registry.state.index;
  await submit({ type: "member.remove", peer: "peer-3" });
  await submit({ type: "login_key.use", id: late.id, instead_of: inUse(), as_of: asOf });
  await turns();
  expect(inUse()).not.toBe(late.id);
});
