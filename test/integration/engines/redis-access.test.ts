import { X509Certificate } from "node:crypto";
import { once } from "node:events";
import { join } from "node:path";
import type { TLSSocket } from "node:tls";

import { afterEach, beforeEach, describe, expect, test, vi } from "vitest";

import type { DesiredEngineState, Login } from "#agent/databases/engines/engine-interface.ts";
import { redisStateFile } from "#agent/databases/engines/redis/local-state.ts";
import { connectToDatabase, type DatabaseTls } from "#agent/lib/database-socket.ts";
import { PipelineConnection } from "#agent/lib/redis-pipeline-connection.ts";
import type { ReplicaCertificates } from "#agent/ports/database-engines.ts";
import { LoginRole } from "#shared/model/database-logins.ts";
import { freePort } from "#test/support/fleet/free-port.ts";
import { HostedInstance } from "./hosted-database-fixture.ts";
import { intermediateCa } from "./intermediate-ca.ts";

// Tests the logins, the TLS and the start options of a Redis that the agent starts.

const LONG = { timeout: 30_000, interval: 100 };
const DAY_MS = 86_400_000;
const USER = { name: "shop", password: "secret" };
const ALONE: DesiredEngineState = {
  user: USER,
  replUser: { name: "copier", password: "hidden" },
  cfg: {},
  replicaSet: null,
};

let stack: AsyncDisposableStack;
beforeEach(() => void (stack = new AsyncDisposableStack()));
afterEach(() => stack.disposeAsync());

async function startRedis(certificates?: ReplicaCertificates) {
  const port = await freePort();
  const hosted = stack.use(await HostedInstance.start({ listen: { address: "127.0.0.1", port } }));
  hosted.certificates = certificates;
  await hosted.reopen();
  await vi.waitFor(() => hosted.engine.report(), LONG);
  return {
    hosted,
    port,
    address: `127.0.0.1:${port}`,
    configure: (change: Partial<DesiredEngineState> = {}) => hosted.engine.configure({ ...ALONE, ...change }),
    /** Logs in and sends a command. Returns the reply, or the first error's code. */
    async ask(command: string, login: Login = USER, tls: DatabaseTls | null = null): Promise<unknown> {
      const connection = new PipelineConnection({ host: "127.0.0.1", port, tls });
      const replies = await connection.send([["AUTH", login.name, login.password], command.split(" ")]);
      connection.socket.destroy();
      return replies.find((reply) => reply instanceof Error)?.message.split(" ", 1)[0] ?? replies[1];
    },
  };
}

describe("logins", () => {
  const PERMITTED: Readonly<Record<string, readonly LoginRole[]>> = {
    INFO: LoginRole.enum,
    "CLIENT LIST": LoginRole.enum,
    "CLIENT SETNAME worker": LoginRole.enum,
    "GET a": ["admin", "read-write", "read-only"],
    "SET a 1": ["admin", "read-write"],
    "PUBLISH news 1": ["admin", "read-write"],
    FLUSHALL: ["admin", "read-write"],
    "SLOWLOG GET": ["admin", "monitoring"],
    "CONFIG GET maxmemory": ["admin"],
    "CLIENT KILL ID 999999": ["admin"],
    "CONFIG SET min-replicas-to-write 0": [],
    "CLIENT PAUSE 1": [],
    "REPLICAOF NO ONE": [],
    "ACL SETUSER mine on": [],
    SYNC: [],
  };

  test("each role may run its commands and no others, also after a restart", async () => {
    const redis = await startRedis();
    const logins = LoginRole.enum.map((role) => ({ name: role, role, password: `of-${role}` }));
    await redis.configure({ logins });
    expect(await redis.configure({ logins }), "nothing is to be changed").toEqual([]);
    await redis.hosted.restart();
    await vi.waitFor(() => redis.ask("PING"), LONG);
    const permitted: Record<string, LoginRole[]> = {};
    for (const command of Object.keys(PERMITTED)) {
      const replies = await Promise.all(logins.map((login) => redis.ask(command, login)));
      permitted[command] = LoginRole.enum.filter((_, at) => replies[at] !== "NOPERM");
    }
    expect(permitted).toEqual(PERMITTED);
    await redis.configure();
    expect(await redis.ask("PING", logins[0])).toBe("WRONGPASS");
  });

  test("a former password works until its time is up", async () => {
    const redis = await startRedis();
    const former = { ...USER, password: "former" };
    const previousPasswords = [{ ...former, untilMs: Date.now() + DAY_MS }];
    await redis.configure({ previousPasswords });
    expect([await redis.ask("PING", former), await redis.ask("PING")]).toEqual(["PONG", "PONG"]);
    vi.spyOn(redis.hosted.clock, "now").mockReturnValue((Date.now() + DAY_MS) as never);
    await redis.configure({ previousPasswords });
    expect([await redis.ask("PING", former), await redis.ask("PING")]).toEqual(["WRONGPASS", "PONG"]);
  });
});

describe("options that Redis reads at its start", () => {
  test("a new Redis asks for a restart, and one in use reports that it needs one", async () => {
    const redis = await startRedis();
    await expect(redis.configure({ cfg: { databases: 32 } })).rejects.toMatchObject({
      name: "RestartRequired",
    });
    await redis.hosted.restart();
    await vi.waitFor(() => redis.configure({ cfg: { databases: 32 } }), LONG);
    expect([await redis.ask("SELECT 31"), await redis.ask("SELECT 32")]).toEqual(["OK", "ERR"]);

    await redis.configure({ cfg: { Databases: "64", "tcp-backlog": 100 } });
    expect((await redis.hosted.engine.report()).pendingOptions).toEqual(["databases", "tcp-backlog"]);
    await redis.hosted.restart();
    await vi.waitFor(() => redis.configure({ cfg: { databases: 64 } }), LONG);
    expect(await redis.ask("SELECT 63")).toBe("OK");
    // The removed option returns to its initial value.
    expect((await redis.hosted.engine.report()).pendingOptions).toEqual(["tcp-backlog"]);
  });

  test("a replica restarts before it follows a primary that may have more logical databases", async () => {
    const redis = await startRedis();
    await redis.configure();
    const master = { uuid: "other", address: `127.0.0.1:${await freePort()}` };
    const replicaSet = { uuid: "s", master, peers: [master] };
    const change = redis.configure({ cfg: { databases: 32 }, replicaSet });
    await expect(change).rejects.toMatchObject({ name: "RestartRequired" });
    expect(await redis.ask("ROLE")).toContain("master");
  });

  test.each([
    [{ databases: 8 }, "cannot be lowered from 16"],
    [{ databases: "many" }, "must be a whole number"],
    [{ "io-threads": 1000 }, "from 1 to 128"],
    [{ "disable-thp": "no --dir /" }, "must be yes or no"],
  ])("%o is refused", async (cfg, reason) => {
    const redis = await startRedis();
    await expect(redis.hosted.engine.validateOptions(cfg)).rejects.toThrow(reason);
  });
});

describe("TLS", () => {
  async function serialNumberAt(port: number, tls: DatabaseTls): Promise<string> {
    const socket = connectToDatabase({ host: "127.0.0.1", port, tls }, () => {}) as TLSSocket;
    await once(socket, "secureConnect");
    const { serialNumber } = new X509Certificate(socket.getPeerCertificate().raw);
    socket.destroy();
    return serialNumber;
  }

  test("a replica set switches to TLS and back while it runs, and replicates throughout", async () => {
    const { issue, tls } = intermediateCa();
    const [primary, replica] = await Promise.all([startRedis({ issue }), startRedis({ issue })]);
    const { uuid } = primary.hosted;
    const configure = async (more: object): Promise<void> => {
      await primary.configure({
        replicaSet: { uuid: "s", master: { uuid, address: primary.address }, peers: [], ...more },
      });
      const master = { uuid: "primary", address: primary.address };
      await replica.configure({ replicaSet: { uuid: "s", master, peers: [master], ...more } });
    };
    const expectReplicated = async (key: string, over: DatabaseTls | null): Promise<void> => {
      expect(await primary.ask(`SET ${key} x`, USER, over)).toBe("OK");
      await vi.waitFor(async () => expect(await replica.ask(`GET ${key}`, USER, over)).toBe("x"), LONG);
    };
    await configure({});
    await primary.hosted.engine.promote({ after: null, timeoutMs: 0 });
    await expectReplicated("before", null);
    const plaintext = new PipelineConnection({ host: "127.0.0.1", port: primary.port });
    await plaintext.send([["AUTH", USER.name, USER.password]]);

    await configure({ tls });
    await plaintext.closed;
    await expectReplicated("secure", tls);
    await expect(primary.ask("PING")).rejects.toThrow(/closed|ECONNRESET/);
    await expect(primary.ask("PING", USER, { ...tls, commonName: "database t" })).rejects.toThrow(
      "another database's",
    );
    await expect(primary.ask("PING", USER, intermediateCa().tls)).rejects.toThrow(/certificate/);
    await replica.hosted.restart();
    // A restarted replica connects only once its agent has configured it.
    await vi.waitFor(() => configure({ tls }), LONG);
    await expectReplicated("restarted", tls);

    await configure({});
    await expectReplicated("after", null);
    await replica.hosted.restart();
    await vi.waitFor(() => configure({}), LONG);
    await expectReplicated("restarted-after", null);
  });

  test("the certificate is renewed in time, and an interrupted switch does not lock the agent out", async () => {
    const { issue, tls } = intermediateCa();
    const redis = await startRedis({ issue });
    const { hosted } = redis;
    const replicaSet = { uuid: "s", master: { uuid: hosted.uuid, address: redis.address }, peers: [], tls };
    await redis.configure({ replicaSet });
    const first = await serialNumberAt(redis.port, tls);
    await redis.configure({ replicaSet });
    expect(await serialNumberAt(redis.port, tls)).toBe(first);
    vi.spyOn(hosted.clock, "now").mockReturnValue((Date.now() + 61 * DAY_MS) as never);
    await redis.configure({ replicaSet });
    expect(await serialNumberAt(redis.port, tls)).not.toBe(first);

    await redisStateFile(join(hosted.directory, "redis.json")).change({
      usesTls: false,
      isSwitchingTls: true,
    });
    await hosted.reopen();
    expect(await vi.waitFor(() => hosted.engine.report(), LONG)).not.toHaveProperty("tls");
  });
});
