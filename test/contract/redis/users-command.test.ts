import { writeFileSync } from "node:fs";
import { join } from "node:path";

import { afterEach, beforeEach, expect, test } from "vitest";

import { userCommands } from "#agent/cli/administration/users.ts";
import { CliRunner } from "#test/support/clients/cli-runner.ts";
import { basic, FakeApi } from "#test/support/fakes/fake-api.ts";

let api: FakeApi;
let cli: CliRunner;
beforeEach(async () => {
  api = new FakeApi();
  await api.createCluster();
  cli = await CliRunner.start(api, userCommands);
});
afterEach(async () => {
  await cli[Symbol.asyncDispose]();
  await api[Symbol.asyncDispose]();
});

const users = (...argv: readonly string[]): Promise<string> => cli.run("users", ...argv);
const statusFor = async (name: string, password: string): Promise<number> =>
  (await api.app.inject({ url: "/v1/cluster", headers: basic(name, password) })).statusCode;

test("muster users creates, updates and deletes users", async () => {
  const generatedPassword = /^created user eve@example\.com with password: (\S+) \(shown only once\)$/.exec(
    await users("create", "eve@example.com"),
  )?.[1];
  expect(await statusFor("eve@example.com", generatedPassword ?? "")).toBe(200);
  await expect(users("create", "Eve@example.com")).rejects.toThrow("eve@example.com");

  const file = join(cli.directory, "new");
  writeFileSync(file, "\ufeffchosen by Ann\r\n");
  expect(await users("password", "eve@example.com", "--new-password-file", file)).toBe(
    "eve@example.com has a new password",
  );
  expect(await statusFor("eve@example.com", "chosen by Ann")).toBe(200);
  expect(await statusFor("eve@example.com", generatedPassword ?? "")).toBe(401);

  expect(await users("role", "eve@example.com", "admin")).toBe("eve@example.com now has the role admin");
  const rows = (await users()).split("\n").map((row) => row.split(/ {2,}/).slice(0, 2));
  expect(rows).toEqual([
    ["USER", "ROLE"],
    ["admin", "admin"],
    ["eve@example.com", "admin"],
  ]);
  expect(await users("delete", "eve@example.com")).toBe("deleted user eve@example.com");
  await expect(users("delete", "admin")).rejects.toThrow("last administrator");
});
