import { afterEach, beforeEach, expect, test } from "vitest";

import { userCommands } from "#agent/cli/administration/users.ts";
import { CliRunner } from "#test/support/clients/cli-runner.ts";
import { ADMIN, basic, FakeApi } from "#test/support/fakes/fake-api.ts";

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

const users = (line: string) => cli.run("users", ...line.split(" "));
const call = (method: "GET" | "POST" | "PUT" | "PATCH", url: string, payload?: object, headers = ADMIN) =>
  api.app.inject({ method, url, headers, ...(payload && { payload }) });
const stored = (name = "ci") => api.registry.state.users.get(name);

test("a deployer's objects are named with its role, replaced as a whole, and dropped with the role", async () => {
  await expect(users("create ci --role deployer")).rejects.toThrow("a deployer needs its objects");
  await expect(users("create ci --role operator --tasks a")).rejects.toThrow("only for the role deployer");
  await users("create ci --role deployer --scaling-groups web,api,web --tasks mail");
  expect(stored()?.deploys).toEqual({ scaling_groups: ["api", "web"], tasks: ["mail"] });
  await users("password ci");
  expect(await users("list")).toContain("deployer of scaling group api, scaling group web, task mail");
  expect(await users("role ci deployer --instances db")).toBe("ci now has the role deployer of instance db");
  await users("role ci viewer");
  expect(stored()).not.toHaveProperty("deploys");
  expect((await call("PATCH", "/muster/v1/users/ci", { deploys: { tasks: ["a"] } })).statusCode).toBe(400);
  await expect(users("role admin deployer --tasks a --force")).rejects.toThrow(
    "it is the last administrator",
  );
});

test("a client of the Redis Enterprise API can write a deployer back as it has read it", async () => {
  await users("create ci --role deployer --instances a");
  const { role, role_uids } = (await call("GET", "/v1/users/ci")).json();
  expect((await call("PUT", "/v1/users/ci", { role, role_uids, name: "CI" })).statusCode).toBe(200);
  expect(stored()).toMatchObject({ role: "deployer", deploys: { instances: ["a"] } });
  expect((await call("GET", `/v1/roles/${role_uids[0]}`)).json().name).toBe("Deployer");
});

test("a revocation takes back the objects that a thief has given to deployers", async () => {
  for (const name of ["widened", "narrowed"]) await users(`create ${name} --role deployer --instances a,b`);
  await call("POST", "/muster/v1/users", { name: "ann", password: "stolen-word", role: "admin" });
  const since_ms = stored("ann")?.createdAt ?? 0;
  for (const name of ["widened", "narrowed"]) {
    const user = stored(name) ?? expect.unreachable();
    api.registry.state.users.set(name, { ...user, createdAt: (since_ms - 1) as typeof user.createdAt });
  }
  const asThief = basic("ann", "stolen-word");
  await call("PATCH", "/muster/v1/users/widened", { deploys: { instances: ["a", "c"] } }, asThief);
  await call("PATCH", "/muster/v1/users/narrowed", { deploys: { instances: ["a"] } }, asThief);
  await call("POST", "/muster/v1/users/ann/revoke", { since_ms, password: "another-word" });
  expect([stored("widened")?.role, stored("widened")?.deploys]).toEqual(["viewer", undefined]);
  expect(stored("narrowed")).toMatchObject({ role: "deployer", deploys: { instances: ["a"] } });
});
