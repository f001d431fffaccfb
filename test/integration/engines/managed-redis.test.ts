import { once } from "node:events";
import { mkdir, readFile, stat, writeFile } from "node:fs/promises";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { userInfo } from "node:os";
import { join } from "node:path";

import { createClient } from "redis";
import { afterEach, beforeEach, describe, expect, test, vi } from "vitest";

import type { EngineSetting } from "#agent/ports/database-engines.ts";
import type { DesiredEngineState } from "#agent/databases/engines/engine-interface.ts";
import { APPLICATION } from "#test/support/instances/application-login.ts";
import { freePort } from "#test/support/fleet/free-port.ts";
import { HostedInstance } from "./hosted-database-fixture.ts";
import { UnmanagedRedis } from "./unmanaged-redis-fixture.ts";

const LONG = { timeout: 30_000, interval: 100 };
const DESIRED: DesiredEngineState = {
  user: APPLICATION,
  replUser: { name: "copier", password: "kept-by-the-copier" },
  cfg: {},
  replicaSet: null,
};

let stack: AsyncDisposableStack;
beforeEach(() => {
  stack = new AsyncDisposableStack();
});
afterEach(() => stack.disposeAsync());

/** Kills the process named in a pid file, if it is still running. */
async function killByPidFile(pidFile: string): Promise<void> {
  const pid = Number(await readFile(pidFile, "utf8").catch(() => "0"));
  try {
    if (pid > 0) process.kill(pid, "SIGKILL");
  } catch {
    // The process has already exited.
  }
}

const hosted = async (port: number, setting: Partial<EngineSetting> = {}) =>
  stack.use(await HostedInstance.start({ listen: { address: "127.0.0.1", port }, ...setting }));

describe("the driver names the owner and changes nothing when a database's port is taken", () => {
  test.each([
    ["without a password", undefined],
    ["with a password", "theirs"],
  ])("by a Redis %s", async (_, password) => {
    const lines = password === undefined ? [] : [`requirepass ${password}`];
    const foreign = stack.use(await UnmanagedRedis.start(lines));
    const own = await hosted(foreign.port);
    // The agent must not send its password to the foreign server.
    await writeFile(join(own.directory, "redis.json"), '{"password":"of-the-agent"}');
    await own.reopen();
    const file = join(foreign.directory, "redis.conf");
    const before = await readFile(file, "utf8");
    const who = `127.0.0.1:${foreign.port} is in use by redis-server (process ${foreign.pid} of ${userInfo().username}); stop that process, or use another port for this database; to adopt the running Redis instead, set "managed": false in \`engines\``;
    for (const act of [own.engine.report(), own.engine.configure(DESIRED), own.engine.fenceWrites()])
      await expect(act).rejects.toMatchObject({
        name: "EngineUnreachable",
        needsOperator: true,
        message: who,
      });
    expect(await readFile(file, "utf8")).toBe(before);
    expect(await foreign.unexpectedCommands(password)).toEqual([]);
    expect(String(await foreign.send(["ACL", "LOG"], password))).toBe("");
    // Once the foreign server is gone, the database starts automatically.
    await foreign[Symbol.asyncDispose]();
    await vi.waitFor(() => own.engine.configure(DESIRED), LONG);
  });

  test("by a program other than Redis", async () => {
    const server = createServer().listen(0, "127.0.0.1");
    await once(server, "listening");
    stack.defer(() => void server.close());
    const { port } = server.address() as AddressInfo;
    const own = await hosted(port);
    await expect(own.engine.report()).rejects.toThrow(
      new RegExp(
        `^127\\.0\\.0\\.1:${port} is in use by \\S+ \\(process ${process.pid} of root\\), which is not Redis; stop that process`,
      ),
    );
  });

  test("on a local address other than the one the agent connects to", async () => {
    const server = createServer().listen(0, "127.0.0.5");
    await once(server, "listening");
    stack.defer(() => void server.close());
    const { port } = server.address() as AddressInfo;
    const own = await hosted(port, { listen: { address: "0.0.0.0", port } });
    await expect(own.engine.report()).rejects.toThrow(`127.0.0.5:${port} is in use by`);
  });
});

test("included config files do not undo the role, read-only fence or users after a restart", async () => {
  const former = stack.use(await UnmanagedRedis.start());
  await former.send(["SET", "former", "x"]);
  const port = await freePort();
  const included = `replicaof 127.0.0.1 ${former.port}\nuser other on nopass ~* +@all\nmin-replicas-to-write 0\n`;
  const setting = {
    engine: "redis",
    command: ["redis-server", "redis.conf"],
    listen: { address: "127.0.0.1", port },
  };
  const own = stack.use(
    await HostedInstance.start(setting as unknown as EngineSetting, async (workDir) => {
      await mkdir(join(workDir, "conf.d"));
      await writeFile(join(workDir, "conf.d", "local.conf"), included, { mode: 0o600 });
      const file = `port ${port}\nbind 127.0.0.1\nmin-replicas-to-write 1\ninclude conf.d/*.conf\n`;
      await writeFile(join(workDir, "redis.conf"), file);
    }),
  );
  const self = { uuid: own.uuid, address: `127.0.0.1:${port}` };
  const send = async (command: readonly string[]): Promise<string> => {
    const socket = { host: "127.0.0.1", port, reconnectStrategy: false } as const;
    const client = createClient({
      RESP: 2,
      socket,
      username: APPLICATION.name,
      password: APPLICATION.password,
    });
    await client.on("error", () => {}).connect();
    try {
      const response: unknown = await client.sendCommand(command).catch(String);
      return String(response);
    } finally {
      client.destroy();
    }
  };
  const replicaSet = { uuid: "set", master: self, peers: [] };
  await vi.waitFor(() => own.engine.configure({ ...DESIRED, replicaSet }), LONG);
  await own.engine.promote({ after: null, timeoutMs: 10_000 });
  await send(["SET", "own", "y"]);
  const file = join(own.workDir, "redis.conf");
  await vi.waitFor(async () => {
    await own.engine.report();
    expect(await readFile(file, "utf8")).toContain("appendonly yes");
  }, LONG);
  for (let restarts = 0; restarts < 2; restarts += 1) {
    const pid = Number(/process_id:(\d+)/.exec(await send(["INFO", "server"]))?.[1]);
    process.kill(pid, "SIGKILL");
    await vi.waitFor(
      async () => expect(await send(["INFO", "server"])).not.toContain(`process_id:${pid}`),
      LONG,
    );
    expect(await send(["INFO", "replication"])).toContain("role:master");
    expect(await send(["SET", "own", "z"])).toContain("NOREPLICAS");
    expect(await send(["GET", "own"])).toBe("y");
  }
  expect((await stat(file)).mode & 0o777).toBe(0o600);
});

describe("a Redis started by a custom command", () => {
  const file = "port PORT\nbind 127.0.0.1\ndir WORK\npidfile WORK/own.pid\n";
  const started = async (script: string) => {
    const port = await freePort();
    const directory = stack.use(await UnmanagedRedis.start()).directory;
    const conf = join(directory, "own.conf");
    await writeFile(conf, file.replace("PORT", String(port)).replaceAll("WORK", directory));
    // The supervisor does not stop a Redis in another session, so the test must kill it.
    stack.defer(() => killByPidFile(join(directory, "own.pid")));
    return { port, own: await hosted(port, { command: ["sh", "-c", script, "sh", conf] }) };
  };

  test.each([
    ["via exec", 'exec redis-server "$1"'],
    ["as a child", 'redis-server "$1" & wait'],
    ["in a separate session, like a container", 'setsid -f redis-server "$1"; while :; do sleep 1; done'],
  ])("is recognized as managed (%s)", async (_, script) => {
    const { own } = await started(script);
    await vi.waitFor(() => own.engine.configure(DESIRED), LONG);
    await own.reopen();
    expect(await own.engine.configure(DESIRED)).toEqual([]);
    await own.engine.report();
  });

  test("is treated as foreign if it predates the command", async () => {
    const foreign = stack.use(await UnmanagedRedis.start());
    await vi.waitFor(
      async () => expect(String(await foreign.send(["INFO", "server"]))).toMatch(/uptime_in_seconds:[4-9]/),
      LONG,
    );
    const own = await hosted(foreign.port, { command: ["sleep", "1000"] });
    await expect(own.engine.configure(DESIRED)).rejects.toThrow(
      `is in use by redis-server (process ${foreign.pid} of`,
    );
    expect(await foreign.unexpectedCommands()).toEqual([]);
  });
});

test("a managed Redis requires a login unless protected mode is turned off", async () => {
  const port = await freePort();
  const own = await hosted(port);
  await vi.waitFor(() => own.engine.report(), LONG);
  const readAnonymously = async (): Promise<unknown> => {
    const client = createClient({ RESP: 2, socket: { host: "127.0.0.1", port, reconnectStrategy: false } });
    client.on("error", () => {});
    try {
      await client.connect();
      return await client.sendCommand(["GET", "a"]).catch(String);
    } finally {
      if (client.isOpen) client.destroy();
    }
  };
  expect(await readAnonymously()).toContain("NOAUTH");
  await own.engine.configure({ ...DESIRED, user: null });
  expect(await readAnonymously()).toContain("NOAUTH");
  expect((await own.engine.report()).warning).toContain("no application can log in");
  const peers = [{ uuid: "other", address: "127.0.0.1:1" }];
  const replicaSet = { uuid: "set", master: { uuid: own.uuid, address: `127.0.0.1:${port}` }, peers };
  const unprotected = { user: null, replUser: null, cfg: { "protected-mode": "no" }, replicaSet };
  for (const user of [null, { name: "default", password: "secret" }, APPLICATION]) {
    await own.engine.configure(unprotected);
    await own.reopen();
    expect(await own.engine.configure(unprotected)).toEqual([]);
    expect(await readAnonymously()).toBeNull();
    expect((await own.engine.report()).warning).toContain(
      "any client that can connect can change all its data",
    );
    await own.engine.configure({ ...DESIRED, user });
    expect(await readAnonymously()).toContain("NOAUTH");
  }
  expect((await own.engine.report()).warning).toBeUndefined();
  await own.engine.configure({ ...DESIRED, user: null });
  expect(await readAnonymously()).toContain("NOAUTH");
});
