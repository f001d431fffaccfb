import { beforeEach, describe, expect, test } from "vitest";

import { apiCommands } from "#agent/wiring/api-write-operations.ts";
import type { Commands } from "#agent/api/ports.ts";
import { joinProofs } from "#agent/credentials/join-proofs.ts";
import type { SubmitOptions, Submitted } from "#agent/ports/registry.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { FakePasswords } from "#test/support/fakes/fake-passwords.ts";
import { LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";
import { makeCluster } from "#test/support/registry-log.ts";

/** Registry that records the options of each `submit` call. */
class RecordingRegistry extends LocalRegistry {
  readonly submitOptions: SubmitOptions[] = [];

  override submit<C extends Command>(command: C, options: SubmitOptions): Promise<Submitted<C>> {
    this.submitOptions.push(options);
    return super.submit(command, options);
  }
}

const ALICE = { name: "admin@example.com", role: "admin" } as const;
const LOGIN = { uid: 1, salt: "c2FsdA==" };
const { signal } = new AbortController();

let registry: RecordingRegistry;
let commands: Commands;
/** Calls received by the stubbed dependencies. */
let calls: unknown[][];

beforeEach(async () => {
  registry = new RecordingRegistry();
  await registry.submit(makeCluster(), { by: "agent" });
  registry.submitOptions.length = 0;
  calls = [];
  const recordingStub =
    <T>(name: string, response: T) =>
    async (...args: unknown[]): Promise<T> => {
      calls.push([name, ...args]);
      return response;
    };
  commands = apiCommands({
    registry,
    logins: registry,
    voting: { lead: recordingStub("lead", "peer-2") },
    bootstrap: {
      start: recordingStub("start", undefined),
      validate: recordingStub("validate", { ok: true } as const),
    },
    departure: {
      leave: recordingStub("leave", undefined),
      remove: recordingStub("remove", undefined),
      yieldIncarnation: recordingStub("yieldIncarnation", { to: 2, hosts: [], notReached: [] }),
    },
    passwords: new FakePasswords(),
    tokens: joinProofs().tokens,
    self: "peer-1",
  });
});

describe("submitting a registry command", () => {
  const command = { type: "zone.create", name: "one" } as const;

  test("returns the log index and result", async () => {
    const { index, result } = await commands.submit(command, { by: ALICE });
    expect(result).toMatchObject({ ok: true });
    expect(index).toBe(registry.state.index);
    expect(registry.submitOptions).toStrictEqual([{ by: ALICE.name }]);
  });

  test("forwards all request options", async () => {
    const expectation = { topic: "zones", id: "", version: 0 } as const;
    await commands.submit(command, { by: ALICE, key: "k", expect: expectation, signal });
    expect(registry.submitOptions).toStrictEqual([{ by: ALICE.name, key: "k", expect: expectation, signal }]);
  });

  test("forwards the caller's login", async () => {
    await commands.submit(command, { by: { ...ALICE, login: LOGIN } });
    expect(registry.submitOptions).toStrictEqual([{ by: ALICE.name, login: LOGIN }]);
  });

  test("throws if the registry rejects the command", async () => {
    await commands.submit(command, { by: ALICE });
    await expect(commands.submit(command, { by: ALICE })).rejects.toMatchObject({
      name: "AppError",
      kind: "zone_exists",
      facts: { name: "one" },
    });
  });
});

test("creates a join token with the caller's name and idempotency key", async () => {
  const spec = { ttlMs: 60_000, note: "rack b" };
  const { id, token } = await commands.createToken(spec, { by: ALICE, key: "k" });
  expect(token).toMatch(/^muster1\./);
  expect(registry.state.tokens.get(id)).toMatchObject({ note: "rack b", createdBy: ALICE.name });
  expect(registry.submitOptions).toStrictEqual([{ by: ALICE.name, key: "k" }]);
});

test("passes the caller and force flag to leave and remove", async () => {
  await commands.leave({ by: ALICE, force: false, signal });
  await commands.removeMember("peer-2", { by: ALICE, key: "k", force: true });
  expect(await commands.yieldIncarnation()).toMatchObject({ to: 2 });
  expect(calls).toStrictEqual([
    ["leave", { by: ALICE.name, force: false, signal }],
    ["remove", "peer-2", { by: ALICE.name, key: "k", force: true }],
    ["yieldIncarnation"],
  ]);
});

test("delegates bootstrap, leadership transfer and password hashing", async () => {
  const request = {} as Parameters<Commands["startBootstrap"]>[1];
  await commands.startBootstrap("create_cluster", request);
  expect(await commands.validateBootstrap("join_cluster", request, signal)).toEqual({ ok: true });
  expect(await commands.lead(null)).toBe("peer-2");
  expect(calls).toStrictEqual([
    ["start", "create_cluster", request],
    ["validate", "join_cluster", request, signal],
    ["lead", null],
  ]);
  expect(await commands.verifierOf("secret", { by: ALICE })).toMatchObject({ kdf: "scrypt" });
});
