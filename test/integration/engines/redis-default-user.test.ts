import { readFile, rm } from "node:fs/promises";
import { join } from "node:path";

import { createClient } from "redis";
import { afterEach, beforeEach, expect, test, vi } from "vitest";

import type { Login, DesiredEngineState } from "#agent/databases/engines/engine-interface.ts";
import { APPLICATION } from "#test/support/instances/application-login.ts";
import { freePort } from "#test/support/fleet/free-port.ts";
import { HostedInstance } from "./hosted-database-fixture.ts";

// Tests applications that act as Redis's `default` user, by sending `AUTH PASSWORD` or no login at all.

const LONG = { timeout: 30_000, interval: 100 };
const USER: Login = { name: "default", password: "of-the-script" };

let port: number;
let own: HostedInstance;
beforeEach(async () => {
  port = await freePort();
  own = await HostedInstance.start({ listen: { address: "127.0.0.1", port } });
});
afterEach(() => own[Symbol.asyncDispose]());

const configureUser = (user: Login | null) => {
  const replUser = { name: "copier", password: "kept-by-the-copier" };
  const desired: DesiredEngineState = { user, replUser, cfg: {}, replicaSet: null };
  return vi.waitFor(() => own.engine.configure(desired), LONG);
};

/** Sends a command, authenticating first if a password is given. Returns the reply or the error code. */
async function replyTo(command: readonly string[], password?: string): Promise<string> {
  const socket = { host: "127.0.0.1", port, reconnectStrategy: false } as const;
  const client = createClient({ RESP: 2, socket, disableClientInfo: true }).on("error", () => {});
  try {
    await client.connect();
    if (password !== undefined) await client.sendCommand(["AUTH", password]);
    return await client.sendCommand<string>([...command]);
  } catch (error) {
    return (error as Error).message.split(" ", 1)[0] ?? "";
  } finally {
    client.destroy();
  }
}

const SET = ["SET", "a", "x"];

async function restart(): Promise<void> {
  const pid = Number(/"pid":(\d+)/.exec(await readFile(join(own.workDir, "muster.pid"), "utf8"))?.[1]);
  process.kill(pid, "SIGKILL");
  await vi.waitFor(async () => expect(await replyTo(["PING"])).toMatch(/PONG|NOAUTH/), LONG);
}

test("the default user can write but not administer, and survives the loss of the agent's local state", async () => {
  await configureUser(USER);
  expect([await replyTo(SET, USER.password), await replyTo(SET, "wrong"), await replyTo(SET)]).toEqual([
    "OK",
    "WRONGPASS",
    "NOAUTH",
  ]);
  expect(await replyTo(["CONFIG", "SET", "min-replicas-to-write", "0"], USER.password)).toBe("NOPERM");
  expect(await configureUser(USER), "nothing is to be changed").toEqual([]);
  await rm(join(own.directory, "redis.json"));
  await own.reopen();
  await restart();
  await configureUser(USER);
  expect(await replyTo(SET, USER.password)).toBe("OK");
});

test("an empty password allows anonymous access until another user is configured", async () => {
  await configureUser({ ...USER, password: "" });
  expect(await replyTo(SET)).toBe("OK");
  expect(await replyTo(["CONFIG", "GET", "port"])).toBe("NOPERM");
  expect((await own.engine.report()).warning).toContain("requires no password");
  await restart();
  expect(await replyTo(SET)).toBe("OK");
  await configureUser(APPLICATION);
  expect([await replyTo(SET), await replyTo(SET, "")]).toEqual(["NOAUTH", "WRONGPASS"]);
  await configureUser({ ...USER, password: "" });
  expect(await replyTo(SET)).toBe("OK");
});
