import { afterEach, beforeEach, expect, test } from "vitest";

import { userCommands } from "#agent/cli/administration/users.ts";
import { Deeds } from "#shared/contract/user-revocation.ts";
import { validOrNull } from "#shared/contract/schema-validation.ts";
import { CliRunner } from "#test/support/clients/cli-runner.ts";
import { ADMIN, basic, FakeApi, VIEWER } from "#test/support/fakes/fake-api.ts";

// Tests `muster users revoke`, which lists and revokes what was created with a stolen admin password.

let api: FakeApi;
let cli: CliRunner;
/** A time just before the password was stolen. */
let since: number;

const send = (method: "GET" | "POST", url: string, headers: Record<string, string>, payload?: object) =>
  api.app.inject({ method, url, headers, ...(payload === undefined ? {} : { payload }) });
const users = (...argv: readonly string[]): Promise<string> => cli.run("users", ...argv);
const day = () => new Date(since).toISOString();

beforeEach(async () => {
  api = new FakeApi();
  await api.createCluster();
  cli = await CliRunner.start(api, userCommands);
  const user = { email: "ann", password: "is stolen", role: "admin" };
  expect((await send("POST", "/v1/users", ADMIN, user)).statusCode).toBe(200);
  since = api.registry.state.at + 1;
  const thief = basic("ann", "is stolen");
  expect((await send("POST", "/v1/users", thief, { ...user, email: "backdoor" })).statusCode).toBe(200);
  expect((await send("POST", "/muster/v1/tokens", basic("backdoor", "is stolen"))).statusCode).toBe(201);
});
afterEach(async () => {
  await cli[Symbol.asyncDispose]();
  await api[Symbol.asyncDispose]();
});

const statusOf = async (name: string, password: string): Promise<number> =>
  (await send("GET", "/v1/cluster", basic(name, password))).statusCode;

test("without --yes, lists what the user created and changes nothing", async () => {
  const output = await users("revoke", "ann", "--since", day());
  expect(output.split("\n").map((row) => row.split(/ {2,}/).slice(1))).toEqual([
    ["TYPE", "NAME", "BY"],
    ["user", "backdoor", "ann"],
    ["join token", expect.any(String), "backdoor"],
    [],
    [],
  ]);
  expect(output).toContain("Use --yes to revoke");
  expect([await statusOf("ann", "is stolen"), await statusOf("backdoor", "is stolen")]).toEqual([200, 200]);
});

test("with --yes, revokes what the user created and resets the password", async () => {
  const member = { peer: "12D3KooWThief", name: "host; reboot" };
  const known = [...api.registry.state.members.values()][0];
  if (known === undefined) throw new Error("no member");
  const { uid: _uid, status: _status, addedAt: _addedAt, failedAt: _failedAt, ...facts } = known;
  await api.registry.submit(
    { type: "member.add", member: { ...facts, ...member, uuid: "of the thief" } },
    { by: "ann" },
  );
  const output = await users("revoke", "Ann", "--since", day(), "--yes");
  expect(output).toMatch(/revoked:[^]*backdoor[^]*muster remove 'host; reboot' --force/);
  const [, newPassword = ""] = /ann has a new password: (\S+)/.exec(output) ?? [];
  expect([await statusOf("ann", "is stolen"), await statusOf("ann", newPassword)]).toEqual([401, 200]);
  expect(await statusOf("backdoor", "is stolen")).toBe(401);
  expect(api.registry.state.tokens.size).toBe(0);
  expect(await statusOf("admin", "secret")).toBe(200);
});

test("revokes what a deleted user left behind", async () => {
  await users("delete", "ann");
  expect(await statusOf("backdoor", "is stolen")).toBe(200);
  expect(await users("revoke", "ann", "--since", day(), "--yes")).toContain("backdoor");
  expect(await statusOf("backdoor", "is stolen")).toBe(401);
});

test("requires an administrator, a current or former user, and a past time", async () => {
  await api.addViewer();
  const url = `/muster/v1/users/ann/made?since_ms=${since}`;
  expect((await send("GET", url, VIEWER)).statusCode).toBe(403);
  expect(validOrNull(Deeds, (await send("GET", url, ADMIN)).json())).not.toBeNull();
  expect((await send("POST", "/muster/v1/users/ann/revoke", VIEWER, { since_ms: since })).statusCode).toBe(
    403,
  );
  expect((await send("POST", "/muster/v1/users/ann/revoke", ADMIN, { since_ms: since })).statusCode).toBe(
    400,
  );
  await expect(users("revoke", "nobody", "--since", "2099-01-01")).rejects.toThrow("Expected a past date");
  await expect(users("revoke", "nobody", "--since", "1h")).rejects.toThrow("nobody");
});
