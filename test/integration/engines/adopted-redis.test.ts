import { once } from "node:events";
import { writeFile } from "node:fs/promises";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { join } from "node:path";

import { afterEach, beforeEach, describe, expect, test, vi } from "vitest";

import { locatorOf } from "#agent/databases/engines/untrusted-paths.ts";
import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import type { RedisFiles } from "#agent/ports/database-engines.ts";
import { Supervisor } from "#agent/host/supervision/supervisor.ts";
import { uptimeMs } from "#agent/host/supervision/uptime.ts";
import type { Engine, DesiredEngineState } from "#agent/databases/engines/engine-interface.ts";
import type { HostedEngine } from "#agent/databases/engines/engine-hosting-interface.ts";
import { DRIVERS } from "#agent/databases/engines/supported-engines.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { APPLICATION } from "#test/support/instances/application-login.ts";
import { issueTestCertificate } from "#test/support/certificates.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { UnmanagedRedis } from "./unmanaged-redis-fixture.ts";

const LONG = { timeout: 30_000, interval: 100 };
const DESIRED: DesiredEngineState = {
  user: APPLICATION,
  replUser: { name: "copier", password: "kept-by-the-copier" },
  cfg: { hz: 20 },
  replicaSet: null,
};
const TLS_ONLY = [
  "port 0",
  "tls-port PORT",
  "tls-ca-cert-file FOLDER/ca.crt",
  "tls-cert-file FOLDER/redis.crt",
  "tls-key-file FOLDER/redis.key",
];

describe("adopting an unmanaged Redis", () => {
  const clock = new SystemClock();
  let stack: AsyncDisposableStack;
  beforeEach(() => {
    stack = new AsyncDisposableStack();
  });
  afterEach(() => stack.disposeAsync());

  /** Returns the agent's engine driver for an unmanaged Redis. */
  const adopt = async (
    redis: Pick<UnmanagedRedis, "directory" | "port">,
    files: RedisFiles = {},
  ): Promise<Engine> => (await adoptWithGuard(redis, files)).engine;

  const adoptWithGuard = async (
    { directory, port }: Pick<UnmanagedRedis, "directory" | "port">,
    files: RedisFiles,
  ): Promise<HostedEngine> => {
    const supervisor = stack.use(new Supervisor({ clock, log: new RecordingLog() }));
    const setting = {
      engine: "redis",
      name: "old",
      uuid: null,
      workDir: directory,
      listen: { address: "127.0.0.1", port },
      command: null,
      managed: false,
      files,
    } as const;
    const hosted = await DRIVERS[setting.engine].host({ clock, supervisor }, setting, {
      uuid: "old",
      directory,
      locate: locatorOf(setting, "/dev"),
      watcher: {},
    });
    stack.use(hosted.engine);
    stack.defer(() => supervisor.end(join(directory, "watchdog"), { timeoutMs: 5000 }));
    return hosted;
  };

  test("authenticates with `login_file`, and names that setting in errors", async () => {
    const old = stack.use(await UnmanagedRedis.start(["requirepass Old-pass-1"]));
    const advice = "set `login_file` to a file with valid credentials";
    await expect((await adopt(old)).configure(DESIRED)).rejects.toThrow(advice);
    const login_file = join(old.directory, "login");
    const engine = await adopt(old, { login_file });
    await expect(engine.configure(DESIRED)).rejects.toThrow(`\`login_file\`: ${login_file} cannot be read`);
    await writeFile(login_file, "default:Wrong");
    await expect(engine.configure(DESIRED)).rejects.toThrow(advice);
    await writeFile(login_file, "\uFEFFdefault:Old-pass-1\r\n");
    expect(await engine.configure(DESIRED)).toContain("hz");
  });

  test("warns in `safe` mode about users that can write directly", async () => {
    const lines = ["requirepass Old-pass-1", "user queue on >q ~* +@list", "user viewer on >v ~* +@read"];
    const old = stack.use(await UnmanagedRedis.start(lines, { files: { login: "default:Old-pass-1" } }));
    const engine = await adopt(old, { login_file: join(old.directory, "login") });
    const master = { uuid: "old", address: `127.0.0.1:${old.port}` };
    await engine.configure({
      ...DESIRED,
      replicaSet: { uuid: "set", master, peers: [], promise: "safe", writesViaPort: true },
    });
    expect((await engine.report()).warning).toContain(
      "writes sent directly to this replica as default, queue;",
    );
  });

  test("reports included config files that would undo muster's settings", async () => {
    const include = ["include FOLDER/more.conf"];
    const users = { "more.conf": "user other on nopass ~* +@all\n" };
    const named = stack.use(await UnmanagedRedis.start(include, { files: users }));
    const advice = `Redis would fail to restart with users defined in the included file ${join(named.directory, "more.conf")}`;
    await expect((await adopt(named)).configure(DESIRED)).rejects.toThrow(advice);
    const files = { "more.conf": "replicaof 127.0.0.1 1\n" };
    const replica = stack.use(await UnmanagedRedis.start(include, { files }));
    const engine = await adopt(replica);
    await engine.configure(DESIRED);
    expect((await engine.report()).warning).toContain("after a restart, Redis would replicate from");
  });

  test("stays logged in as the administrator when anonymous reads are allowed", async () => {
    const lines = ["user admin on >Of-the-admin ~* &* +@all", "user default on nopass ~* &* -@all +get"];
    const old = stack.use(await UnmanagedRedis.start(lines, { files: { login: "admin:Of-the-admin\n" } }));
    const engine = await adopt(old, { login_file: join(old.directory, "login") });
    await engine.configure(DESIRED);
    expect(await engine.configure({ ...DESIRED, cfg: { hz: 30 } })).toEqual(["hz"]);
  });

  test("supports a TLS-only server that requires client certificates", async () => {
    const ca = await issueTestCertificate({ name: "authority", ca: true });
    const own = await issueTestCertificate({ name: "redis", issuer: ca, hosts: ["redis.example.com"] });
    const files = { "ca.crt": ca.certificate, "redis.crt": own.certificate, "redis.key": own.key };
    const old = stack.use(await UnmanagedRedis.start(TLS_ONLY, { files }));
    await expect((await adopt(old)).report()).rejects.toThrow("set `tls_ca_file` to its CA certificate");
    const tls_ca_file = join(old.directory, "ca.crt");
    const anonymous = await adopt(old, { tls_ca_file });
    await expect(anonymous.report()).rejects.toThrow("it may require `tls_cert_file` and `tls_key_file`");
    const all = {
      tls_ca_file,
      tls_cert_file: join(old.directory, "redis.crt"),
      tls_key_file: join(old.directory, "redis.key"),
    };
    const engine = await adopt(old, all);
    expect(await engine.configure(DESIRED)).toContain("hz");
    expect((await engine.report()).tls).toBe(true);
    // A second TLS-only Redis can replicate from the first.
    const other = stack.use(await UnmanagedRedis.start(TLS_ONLY, { files }));
    const replica = await adopt(other, all);
    const master = { uuid: "another", address: `127.0.0.1:${old.port}` };
    await replica.configure({ ...DESIRED, replicaSet: { uuid: "s", master, peers: [master] } });
    await vi.waitFor(async () => {
      expect((await replica.report()).replication).toMatchObject([{ state: "up", address: master.address }]);
      const address = `127.0.0.1:${other.port}`;
      expect((await engine.report()).replication).toMatchObject([{ state: "online", address }]);
    }, LONG);
  });

  test.each([
    ["ca", "the certificate in `tls_ca_file` expires at"],
    ["agent", "the certificate in `tls_cert_file` expires at"],
    ["redis", "the certificate that Redis serves expires at"],
    ["none", undefined],
  ])("warns when the certificate of %s has 13 days left", async (expiring, warning) => {
    const spec = (name: string) => ({ name, to: name === expiring ? 13 : 15 });
    const ca = await issueTestCertificate({ ...spec("ca"), ca: true });
    const files: Record<string, string> = { "ca.crt": ca.certificate };
    for (const name of ["agent", "redis"]) {
      const { certificate, key } = await issueTestCertificate({ ...spec(name), issuer: ca });
      Object.assign(files, { [`${name}.crt`]: certificate, [`${name}.key`]: key });
    }
    const old = stack.use(await UnmanagedRedis.start(TLS_ONLY, { files }));
    const engine = await adopt(old, {
      tls_ca_file: join(old.directory, "ca.crt"),
      tls_cert_file: join(old.directory, "agent.crt"),
      tls_key_file: join(old.directory, "agent.key"),
    });
    await engine.configure(DESIRED);
    expect(/the certificate [^;]* expires at/.exec((await engine.report()).warning ?? "")?.[0]).toBe(warning);
  });

  test("the lease watchdog fences a server with TLS, a password and renamed commands", async () => {
    const ca = await issueTestCertificate({ name: "authority", ca: true });
    const own = await issueTestCertificate({ name: "redis", issuer: ca, hosts: ["redis.example.com"] });
    const files = {
      "ca.crt": ca.certificate,
      "redis.crt": own.certificate,
      "redis.key": own.key,
      login: "default:two  words",
      renamed: "rename-command CONFIG cfg-7f3a\nrename-command CLIENT visitors",
    };
    const tls = ["ca-cert-file FOLDER/ca.crt", "cert-file FOLDER/redis.crt", "key-file FOLDER/redis.key"];
    const lines = ["port 0", "tls-port PORT", "tls-auth-clients no", 'requirepass "two  words"'];
    const renamed = files.renamed.split("\n");
    const old = stack.use(
      await UnmanagedRedis.start([...lines, ...tls.map((line) => `tls-${line}`), ...renamed], { files }),
    );
    const hosted = await adoptWithGuard(old, {
      tls_ca_file: join(old.directory, "ca.crt"),
      login_file: join(old.directory, "login"),
      renamed_commands_file: join(old.directory, "renamed"),
    });
    const replicaSet = { uuid: "s", master: { uuid: "old", address: `127.0.0.1:${old.port}` }, peers: [] };
    const { engine } = hosted;
    await engine.configure({ user: null, replUser: null, cfg: {}, replicaSet });
    hosted.startWatchdog();
    const takesWrites = async () => (await engine.report()).takesWrites;
    await vi.waitFor(async () => {
      const lease = { term: 1, untilMs: uptimeMs() + 3000 };
      await engine.promote({ after: null, timeoutMs: 0, lease });
      expect(await takesWrites()).toBe(true);
    }, LONG);
    await vi.waitFor(async () => expect(await takesWrites()).toBe(false), LONG);
  });

  test("reads renamed commands from redis.conf", async () => {
    const renamed = ["rename-command CONFIG cfg-7f3a", 'rename-command REPLICAOF "follow"'];
    const old = stack.use(await UnmanagedRedis.start(renamed));
    const engine = await adopt(old, { renamed_commands_file: join(old.directory, "redis.conf") });
    expect(await engine.configure(DESIRED)).toContain("hz");
    expect(await engine.configure(DESIRED)).toEqual([]);
  });

  test.each([
    ...["CONFIG", "INFO", "ACL", "CLIENT", "MULTI", "EXEC", "REPLICAOF", "XREAD"].flatMap((name) => [
      [`rename-command ${name} ""`, `command ${name} is disabled or renamed`],
      [`user default on nopass ~* &* +@all -${name}`, `ACL denies ${name}`],
    ]),
    ["rename-command CONFIG cfg-7f3a", "`renamed_commands_file`"],
    ["user default on nopass ~* &* +@all -config|set", "ACL denies CONFIG SET"],
  ])("names the command that it lacks: %s", async (line, message) => {
    const old = stack.use(await UnmanagedRedis.start([line]));
    const hosted = await adoptWithGuard(old, {});
    const { engine } = hosted;
    const own = { uuid: "old", address: `127.0.0.1:${old.port}` };
    const configureFor = (master: typeof own) =>
      engine.configure({ user: null, replUser: null, cfg: {}, replicaSet: { uuid: "s", master, peers: [] } });
    const serveAndFollow = async () => {
      await configureFor(own);
      hosted.startWatchdog();
      await engine.promote({ after: null, timeoutMs: 0, lease: { term: 1, untilMs: uptimeMs() + 10_000 } });
      await configureFor({ ...own, uuid: "other" });
      return (await engine.report()).warning;
    };
    // Without XREAD, only the timer inside Redis is lost.
    expect(await serveAndFollow().catch(errorMessage)).toContain(message);
  });

  test("reports a server that is not Redis", async () => {
    const server = createServer().listen(0, "127.0.0.1");
    await once(server, "listening");
    stack.defer(() => void server.close());
    const { port } = server.address() as AddressInfo;
    const { directory } = stack.use(await UnmanagedRedis.start());
    await expect((await adopt({ directory, port })).report()).rejects.toThrow("is not Redis");
  });
});
