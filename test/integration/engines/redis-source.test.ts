import { afterEach, beforeEach, expect, test, vi } from "vitest";

import { probeQuietSource } from "#agent/databases/engines/redis/source-final-position.ts";
import { probeSource } from "#agent/databases/engines/redis/source-probe.ts";
import { APPLICATION } from "#test/support/instances/application-login.ts";
import { RedisServer } from "./redis-server-fixture.ts";

// Tests a replica of a Redis outside the cluster.

const LONG = { timeout: 60_000, interval: 100 };

let stack: AsyncDisposableStack;
let old: RedisServer;
let replica: RedisServer;

beforeEach(async () => {
  stack = new AsyncDisposableStack();
  old = stack.use(await RedisServer.start({ lines: ['save ""'] }));
  replica = stack.use(await RedisServer.start({ managesConfigFile: true, lines: ["appendonly yes"] }));
  await old.send(["SET", "a", "1"]);
});
afterEach(() => stack.disposeAsync());

const source = () => ({ address: old.self.address, login: null });
const configure = (follows = true) =>
  replica.engine.configure({
    user: APPLICATION,
    replUser: { name: "replicator", password: "secret" },
    cfg: { "replica-priority": 7 },
    replicaSet: { uuid: "s", master: replica.self, peers: [], ...(follows && { source: source() }) },
  });
const fullSyncs = async () => Number(/sync_full:(\d+)/.exec(String(await old.send(["INFO", "stats"])))?.[1]);
const untilBlocked = (reason: string) =>
  vi.waitFor(async () => expect((await replica.engine.report()).warning).toContain(reason), LONG);

async function untilFollows(value: string): Promise<void> {
  await old.send(["SET", "a", value]);
  await vi.waitFor(async () => {
    expect((await replica.engine.report()).replication).toMatchObject([{ state: "up" }]);
    expect(await replica.send(["GET", "a"])).toBe(value);
  }, LONG);
}

async function restartReplicaAndAgent(): Promise<void> {
  await vi.waitFor(
    async () =>
      expect(await replica.send(["INFO"])).toMatch(/aof_rewrite_in_progress:0\s+aof_rewrite_scheduled:0/),
    LONG,
  );
  await replica.restart();
  await replica.reopen();
  await configure();
}

test("follows through the source's promotion and its own restart, and is promotable only afterwards", async () => {
  await configure();
  await untilFollows("2");
  expect(await replica.option("replica-priority")).toBe("0");
  await old.send(["REPLICAOF", "127.0.0.1", "0"]);
  await old.send(["REPLICAOF", "NO", "ONE"]);
  await untilFollows("3");
  expect(await fullSyncs()).toBe(1);
  await restartReplicaAndAgent();
  await untilFollows("4");
  await configure(false);
  expect(await replica.option("replica-priority")).toBe("7");
  expect(await replica.send(["INFO"])).toContain("master_link_status:down");
});

test("keeps its data when the source restarts with less, also after its own restart", async () => {
  await configure();
  await untilFollows("2");
  await old.send(["SAVE"]);
  await untilFollows("3");
  const expectKept = async (reason: string) => {
    await untilBlocked(reason);
    // Redis's next attempt to connect ends in a failed login or a sync.
    await old.send(["ACL", "LOG", "RESET"]);
    await vi.waitUntil(
      async () => String(await old.send(["ACL", "LOG"])) !== "" || (await fullSyncs()) > 0,
      LONG,
    );
    expect(await fullSyncs()).toBe(0);
    expect(await replica.send(["GET", "a"])).toBe("3");
  };
  await old.restart();
  await expectKept("its history has changed");
  await restartReplicaAndAgent();
  await expectKept("its history has changed");
  await old.removeData();
  await old.restart();
  await expectKept("lost all its data");
});

test("a failing sync backs off, also across a restart of the agent", async () => {
  await old.send(["ACL", "SETUSER", "default", "-psync", "-sync"]);
  await configure();
  await untilBlocked("waits 5 s");
  await replica.reopen();
  await configure();
  await untilBlocked("waits");
  expect(JSON.parse((await replica.files())[1] ?? "")).toMatchObject({ sourceSyncs: 1 });
  await old.send(["ACL", "SETUSER", "default", "+@all"]);
  await untilFollows("2");
});

test("a Sentinel's hello message is no write, unless it names another primary", async () => {
  await configure();
  await untilFollows("2");
  const { client } = stack.use(await old.connect());
  await client.clientSetName("sentinel-1-pubsub");
  await client.subscribe("__sentinel__:hello", () => {});
  const observe = (...command: string[]) =>
    probeQuietSource(
      source(),
      {
        async sleep() {
          await old.send(command, null);
        },
      },
      new AbortController().signal,
    );
  const hello = ({ self }: RedisServer) =>
    observe("PUBLISH", "__sentinel__:hello", `127.0.0.1,26379,id,1,old,${self.address.replace(":", ",")},1`);
  expect((await hello(old)).position).toBe((await probeSource(source())).position);
  await expect(hello(replica)).rejects.toThrow(`name ${replica.self.address} as the primary`);
  await expect(observe("INCR", "a")).rejects.toThrow("still gets writes");
  await expect(observe("PING")).rejects.toThrow("Sentinels are silent");
});
