import { afterEach, beforeEach, expect, test } from "vitest";

import { userCommands } from "#agent/cli/users.ts";
import { Deeds } from "#shared/contract/revocation.ts";
import { checked } from "#shared/contract/check.ts";
import { CommandLine } from "#test/support/command-line.ts";
import { ADMIN, basic, FakeApi, VIEWER } from "#test/support/fake-api.ts";

// Tests `muster users revoke`, which lists and revokes what was created with a stolen admin password.

let api: FakeApi;
let line: CommandLine;
/** A time just before the password was stolen. */
let since: number;

const ask = (method: "GET" | "POST", url: string, headers: Record<string, string>, payload?: object) =>
  api.app.inject({ method, url, headers, ...(payload === undefined ? {} : { payload }) });
const users = (...argv: readonly string[]): Promise<string> => line.run("users", ...argv);
const day = () => new Date(since).toISOString();

beforeEach(async () => {
  api = new FakeApi();
  await api.createCluster();
  for (const to of [2, 3]) await api.registry.submit({ type: "level.raise", to }, { by: "agent" });
  line = await CommandLine.over(api, userCommands);
  const user = { email: "ann", password: "stolen", role: "admin" };
  expect((await ask("POST", "/v1/users", ADMIN, user)).statusCode).toBe(200);
  since = api.registry.state.at + 1;
  const thief = basic("ann", "stolen");
  expect((await ask("POST", "/v1/users", thief, { ...user, email: "backdoor" })).statusCode).toBe(200);
  expect((await ask("POST", "/muster/v1/tokens", basic("backdoor", "stolen"))).statusCode).toBe(201);
});
afterEach(async () => {
  await line[Symbol.asyncDispose]();
  await api[Symbol.asyncDispose]();
});

const statusOf = async (name: string, password: string): Promise<number> =>
  (await ask("GET", "/v1/cluster", basic(name, password))).statusCode;

test("without --yes, lists what the user created and changes nothing", async () => {
  const said = await users("revoke", "ann", "--since", day());
  expect(said.split("\n").map((row) => row.split(/ {2,}/).slice(1))).toEqual([
    ["WHAT", "NAME", "BY"],
    ["user", "backdoor", "ann"],
    ["join token", expect.any(String), "backdoor"],
    [],
    [],
  ]);
  expect(said).toContain("With --yes it is taken back");
  expect([await statusOf("ann", "stolen"), await statusOf("backdoor", "stolen")]).toEqual([200, 200]);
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
  const said = await users("revoke", "Ann", "--since", day(), "--yes");
  expect(said).toMatch(/taken back:[^]*backdoor[^]*muster remove 'host; reboot' --force/);
  const [, drawn = ""] = /ann has another password: (\S+)/.exec(said) ?? [];
  expect([await statusOf("ann", "stolen"), await statusOf("ann", drawn)]).toEqual([401, 200]);
  expect(await statusOf("backdoor", "stolen")).toBe(401);
  expect(api.registry.state.tokens.size).toBe(0);
  expect(await statusOf("admin", "secret")).toBe(200);
});

test("revokes what a deleted user left behind", async () => {
  await users("delete", "ann");
  expect(await statusOf("backdoor", "stolen")).toBe(200);
  expect(await users("revoke", "ann", "--since", day(), "--yes")).toContain("backdoor");
  expect(await statusOf("backdoor", "stolen")).toBe(401);
});

test("requires an administrator, a current or former user, and a past time", async () => {
  await api.addViewer();
  const url = `/muster/v1/users/ann/made?since_ms=${since}`;
  expect((await ask("GET", url, VIEWER)).statusCode).toBe(403);
  expect(checked(Deeds, (await ask("GET", url, ADMIN)).json())).not.toBeNull();
  expect((await ask("POST", "/muster/v1/users/ann/revoke", VIEWER, { since_ms: since })).statusCode).toBe(
    403,
  );
  expect((await ask("POST", "/muster/v1/users/ann/revoke", ADMIN, { since_ms: since })).statusCode).toBe(400);
  await expect(users("revoke", "nobody", "--since", "2099-01-01")).rejects.toThrow("has been");
  await expect(users("revoke", "nobody", "--since", "1h")).rejects.toThrow("nobody");
});
