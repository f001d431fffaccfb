import { execFile } from "node:child_process";
import { mkdtempSync } from "node:fs";
import { readFile, rename, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";

import { afterAll, beforeAll, expect, test, vi } from "vitest";

import type { BackupList, DatabaseAccess } from "#shared/contract/databases.ts";
import { RedisClient, TarantoolClient, type TestClient } from "#test/integration/engines/database-clients.ts";
import { formCluster, TestFleet, type AgentProcess } from "#test/support/fleet/agent-processes.ts";
import { killWithWatchdog } from "#test/support/database-hosts.ts";
import { commandsOf, savingManifest, printed } from "#test/support/manual/doc-commands.ts";
import { MusterCommand } from "#test/support/clients/muster-command.ts";
import { terminalOn, typeOn, runShellOn } from "#test/support/host-shell.ts";

import { untilClusterHealthy } from "#test/e2e/cluster/cluster-helpers.ts";
import { primaryRecordOf } from "./primary-record.ts";

// Tests day-to-day operations on named databases, using only the CLI.

const LONG = { timeout: 60_000, interval: 200 };
const run = promisify(execFile);

const stack = new AsyncDisposableStack();
/** Directory of database binaries, first in every agent's PATH. */
const programs = mkdtempSync(join(tmpdir(), "muster-programs-"));
let cli: MusterCommand;
let agents: readonly AgentProcess[];

beforeAll(async () => {
  const fleet = stack.use(await TestFleet.create());
  stack.defer(() => rm(programs, { recursive: true }));
  for (const program of ["redis-server", "tarantool"]) await install(program, "former");
  const PATH = `${programs}:${process.env["PATH"]}`;
  agents = await Promise.all([1, 2, 3].map(() => fleet.add({ PATH })));
  await Promise.all(agents.map((agent) => agent.start()));
  await formCluster(agents);
  cli = new MusterCommand(agents[0] as AgentProcess);
});
afterAll(() => stack.disposeAsync());

/**
 * Installs a database binary as a package would and returns its version. The `former` variant differs only in its
 * version string.
 */
async function install(program: string, which: "former" | "newest"): Promise<string> {
  const { stdout } = await run(program, ["--version"]);
  const version = /(?:v=|Tarantool )(\S+)/.exec(stdout)?.[1] ?? "";
  const former = `${version.slice(0, -1)}${version.endsWith("0") ? "1" : "0"}`;
  const reported = which === "newest" ? version : former;
  const { stdout: path } = await run("which", [program]);
  const bytes = (await readFile(path.trim())).toString("latin1").replaceAll(version, reported);
  await writeFile(join(programs, "new"), bytes, { encoding: "latin1", mode: 0o755 });
  await rename(join(programs, "new"), join(programs, program));
  return reported;
}

const muster = (...argv: string[]) => cli.run(...argv);
const must = (...argv: string[]) => cli.runJson(...argv);
const databases = (...argv: string[]) => cli.databases(...argv);

function clientOf({ engine, user, password }: DatabaseAccess): Promise<TestClient> {
  const login = { name: user ?? "", password: password ?? "" };
  return engine === "redis" ? Promise.resolve(new RedisClient(login)) : TarantoolClient.start(login);
}

/** Returns the output of Redis's `INFO memory`, queried as the application user. */
async function memoryAt({ user, password }: DatabaseAccess, address: string): Promise<string> {
  const [host = "", port = ""] = address.split(":");
  const asked = ["-h", host, "-p", port, "--user", user ?? "", "INFO", "memory"];
  const { stdout } = await run("redis-cli", asked, { env: { REDISCLI_AUTH: password ?? "" } });
  return stdout;
}

/** For the tests that write at a replica's own port, which a `safe` Redis refuses. */
const FAST = ["--durability", "fast"] as const;

const CHANGED_PORTS = [
  ["redis", 15_000],
  ["tarantool", 15_010],
] as const;

test.each(CHANGED_PORTS)("%s: `databases change` takes effect on all hosts", async (engine, port) => {
  const name = `shop-${engine}`;
  const before = await databases("create", name, "--engine", engine, "--memory", "64M", ...FAST);
  const [writer] = before.nodes;
  {
    await using client = await clientOf(before);
    await client.write(writer?.address ?? "", "a", "x");
  }
  const options = engine === "redis" ? ["maxmemory-policy=allkeys-lru"] : ["readahead=32640"];
  const changeArgs = ["--memory", "96M", "--new-password", "--port", String(port), "--option", ...options];
  const after = await databases("change", name, ...changeArgs);
  expect(after).toMatchObject({
    name,
    port,
    user: name,
    nodes: [{ host: writer?.host, takes_writes: true }, {}, {}],
  });
  expect(after.password).not.toBe(before.password);
  await using client = await clientOf(after);
  await client.write(writer?.address ?? "", "b", "y");
  for (const { address } of after.nodes) {
    await vi.waitFor(async () => expect(await client.missing(address, ["a", "b"])).toEqual([]), LONG);
    if (engine !== "redis") continue;
    const reported = await memoryAt(after, address);
    expect(reported).toContain(`maxmemory:${96 * 2 ** 20}\r`);
    expect(reported).toContain("maxmemory_policy:allkeys-lru\r");
  }
  await using former = await clientOf(before);
  await expect(former.write(writer?.address ?? "", "c", "z")).rejects.toThrow();

  if (engine === "tarantool") {
    // Tarantool applies a lower memory limit only at startup.
    const less = await muster("databases", "change", name, "--memory", "64M", "--replicas", "2");
    expect(less.err).toContain(`muster databases upgrade ${name} --restart`);
    const restarted = await databases("upgrade", name, "--restart");
    expect(restarted.nodes.map(({ error }) => error)).toEqual([null, null, null]);
  }
  expect((await databases("change", name, "--durability", "safe", "--replicas", "2")).nodes).toHaveLength(2);

  // An invalid option rejects the whole change on all nodes, including the new port.
  const wrong = await muster(
    "databases",
    "change",
    name,
    "--option",
    "no-such=1",
    "--port",
    String(port + 1),
  );
  expect(wrong).toMatchObject({ code: 1, err: expect.stringContaining("no-such") });
  expect((await databases("show", name)).port).toBe(port);
  const jobs = JSON.stringify(await must("jobs"));
  for (const { password } of [before, after]) expect(jobs).not.toContain(password);
  await must("databases", "delete", name, "--no-backup", "--force");
});

test.each(["redis", "tarantool"])(
  "%s: `databases switchover` promotes a replica without losing acknowledged writes",
  async (engine) => {
    const name = `moved-${engine}`;
    const before = await databases("create", name, "--engine", engine, "--memory", "64M", ...FAST);
    const third = before.nodes[2];
    await using client = await clientOf(before);
    // Write continuously during the switchovers; every acknowledged write must survive.
    const written: string[] = [];
    const over = new AbortController();
    const writes = (async () => {
      for (let n = 0; !over.signal.aborted; n += 1) {
        const key = String(n);
        for (const { address } of before.nodes) {
          const isTaken = await client.write(address, key, "x").then(
            () => true,
            () => false,
          );
          if (isTaken) written.push(key);
          if (isTaken) break;
        }
      }
    })();
    const moved = await databases("switchover", name, "--to", third?.host ?? "");
    expect(moved.nodes[0]).toMatchObject({ host: third?.host, takes_writes: true, state: "writes" });
    const again = await databases("switchover", name);
    expect(again.nodes[0]?.host).not.toBe(third?.host);
    over.abort();
    await writes;
    expect(written.length).toBeGreaterThan(0);
    expect(await client.missing(again.nodes[0]?.address ?? "", written)).toEqual([]);

    const nowhere = await muster("databases", "switchover", name, "--to", "elsewhere");
    expect(nowhere).toMatchObject({ code: 1, err: expect.stringContaining("elsewhere has no replica") });
    const spare = again.nodes.find(({ takes_writes }) => !takes_writes)?.host ?? "";
    await must("databases", "change", name, "--option", "replica-priority=0");
    const barred = await muster("databases", "switchover", name, "--to", spare);
    expect(barred).toMatchObject({ code: 1, err: expect.stringContaining("cannot be promoted") });
    expect((await databases("show", name)).nodes[0]?.host).toBe(again.nodes[0]?.host);
    await must("databases", "delete", name, "--no-backup", "--force");
  },
);

test.each(["redis", "tarantool"])(
  "%s: a backup can be restored in place or into a new database",
  async (engine) => {
    const name = `kept-${engine}`;
    const created = await databases(
      "create",
      name,
      "--engine",
      engine,
      "--replicas",
      "2",
      "--memory",
      "64M",
      ...FAST,
    );
    const addressOf = async () => (await databases("show", name)).nodes[0]?.address ?? "";
    await using client = await clientOf(created);
    await client.write(await addressOf(), "a", "x");
    const hasAll = async () =>
      expect(await client.missing(created.nodes[1]?.address ?? "", ["a"])).toEqual([]);
    await vi.waitFor(hasAll, LONG);
    const [option, value] =
      engine === "redis" ? ["maxmemory-policy", "volatile-lru"] : ["readahead", "32768"];
    await must("databases", "change", name, "--option", `${option}=${value}`);
    await must("databases", "backup", name);
    await client.write(await addressOf(), "b", "y");

    const asked = await muster("databases", "restore", name);
    expect(asked).toMatchObject({
      code: 1,
      err: expect.stringMatching(`would restore ${name} from .* use --force to confirm`),
    });
    await must("databases", "restore", name, "--force");
    await vi.waitFor(
      async () => expect(await client.missing(await addressOf(), ["a", "b"])).toEqual(["b"]),
      LONG,
    );

    // The backup remains usable after its database is deleted.
    await must("databases", "delete", name, "--no-backup", "--force");
    const { backups } = (await (agents[0] as AgentProcess).get("/muster/v1/databases/backups"))
      .json as BackupList;
    const { id = "", found_at } = backups.find(({ node }) => node === name) ?? {};
    const path = join(
      agents.find((one) => one.name === found_at)?.dir ?? "",
      "persist",
      "databases",
      id,
      "backup.json",
    );
    const about = await readFile(path, "utf8");
    const create = () => muster("databases", "create", `${name}-anew`, "--from", name, "--replicas", "1");
    // A failed create leaves the database name available.
    await writeFile(path, about.replaceAll('"sha256": "', '"sha256": "0'));
    expect(await create()).toMatchObject({ code: 1, err: expect.stringContaining("is damaged") });
    // Neither Redis nor Tarantool accepts the `snapshot_count` option.
    await writeFile(path, about.replace('"options": {', '"options": { "snapshot_count": 3,'));
    const { code, out, err } = await create();
    expect(code, err).toBe(0);
    expect(out.match(/^(?!port).* in the backup, .*/gm)).toEqual([
      "replicas: 2 in the backup, 1 now",
      "option snapshot_count: 3 in the backup, not set now",
    ]);
    expect(JSON.parse(about).settings).toMatchObject({
      memory: 2 ** 26,
      options: { [option]: expect.anything() },
    });
    const restored = await databases("show", `${name}-anew`);
    expect(restored).toMatchObject({ engine, promise: "fast" });
    await using reader = await clientOf(restored);
    expect(await reader.missing(restored.nodes[0]?.address ?? "", ["a", "b"])).toEqual(["b"]);
    await must("databases", "delete", `${name}-anew`, "--no-backup", "--force");
    const none = await muster("databases", "create", "other", "--from", "no-such");
    expect(none).toMatchObject({ code: 1, err: expect.stringContaining("the backup no-such") });
  },
);

test.each(["redis", "tarantool"])(
  "%s: `databases upgrade` restarts nodes one by one on the installed version",
  async (engine) => {
    const name = `newer-${engine}`;
    const program = engine === "redis" ? "redis-server" : "tarantool";
    const before = await databases("create", name, "--engine", engine, "--memory", "64M", ...FAST);
    const [writer] = before.nodes;
    await using client = await clientOf(before);
    await client.write(writer?.address ?? "", "a", "x");
    // Simulate a package upgrade.
    const newest = await install(program, "newest");
    await vi.waitFor(async () => {
      const { nodes } = await databases("show", name);
      expect(nodes.map(({ installed }) => installed)).toEqual([newest, newest, newest]);
    }, LONG);
    expect((await muster("databases", "show", name)).out).toContain(`muster databases upgrade ${name}`);
    const after = await databases("upgrade", name);
    expect(after.nodes.map(({ version, installed }) => [version, installed])).toEqual(
      after.nodes.map(() => [newest, null]),
    );
    // The old primary was upgraded last, after a switchover to another node.
    expect(after.nodes[0]).toMatchObject({ takes_writes: true });
    expect(after.nodes[0]?.host).not.toBe(writer?.host);
    for (const { address } of after.nodes)
      await vi.waitFor(async () => expect(await client.missing(address, ["a"])).toEqual([]), LONG);
    const again = await muster("databases", "upgrade", name);
    expect(again).toMatchObject({
      code: 0,
      out: expect.stringContaining("all replicas already run the latest installed version"),
    });
    await must("databases", "delete", name, "--no-backup", "--force");
  },
);

test("the manual's commands work as written", async () => {
  const [agent] = agents as [AgentProcess];
  const typed = (script: string) => runShellOn(agent, script, agent.dir);
  await typed(savingManifest("DATABASES", "shop") + printed("DATABASES", "muster apply"));
  const { password, port } = await databases("show", "shop");
  // Debian's system Python has the Redis client. Test agents share `localhost`, so use the agent's address.
  const url = `redis://shop:${password}@${agent.address}:${port}`;
  const application = `/usr/bin/python3 -c 'import redis; print(redis.Redis.from_url("${url}").incr("visits"))'`;
  // Retry, as an application would after a dropped connection.
  const visit = () => vi.waitFor(() => typed(application), LONG);
  expect(await visit()).toBe("1\n");
  await typed(printed("DATABASES", "muster databases switchover"));
  const [backUp, list, restoreAsNew, restore] = commandsOf(printed("RESTORE", "muster databases backup"), 4);
  expect(await typed(`${backUp}; ${list}`)).toContain("shop");
  expect(await typed(printed("DATA-LOSS", "muster databases delete"))).toMatch(/^Database shop \(1 key, /);
  expect(await typed("muster databases restore shop --force --dry-run")).toMatch(/is replaced by backup/);
  await typed(restoreAsNew);
  expect(await visit()).toBe("2\n");
  await typed(restore);
  expect(await visit()).toBe("2\n");
  await typed("muster databases delete shop --force");
  await must("databases", "delete", "shop2", "--no-backup", "--force");
});

test("a destructive command prompts in an interactive shell, but not in a script", async () => {
  const [agent] = agents as [AgentProcess];
  await databases("create", "asked", "--replicas", "2");
  await using script = terminalOn(agent, "muster databases scale asked 1; echo done");
  expect(await script.ended).toBe(0);
  for (const [input, code] of [
    ["", 1],
    ["y", 0],
  ] as const) {
    await using terminal = typeOn(agent, "muster databases delete asked --no-backup");
    await terminal.waitForOutput(
      /changes the cluster .*\nDatabase asked .*is deleted .*\nContinue\? \[y\/N\] /,
    );
    terminal.type(`${input}\n`);
    expect(await terminal.ended).toBe(code);
    expect((await muster("databases", "show", "asked")).code).toBe(1 - code);
  }
});

test("`databases switchover --force` promotes a stale replica when there is no primary", async () => {
  const created = await databases("create", "left", "--replicas", "2", ...FAST);
  const [writer, other] = created.nodes.map(
    (node) => agents.find(({ name }) => name === node.host) as AgentProcess,
  );
  await using client = await clientOf(created);
  const addresses = created.nodes.map(({ address }) => address);
  await client.write(addresses[0] ?? "", "a", "x");
  await vi.waitFor(async () => expect(await client.missing(addresses[1] ?? "", ["a"])).toEqual([]), LONG);
  // A replica that crashes before its config enables the append-only file returns empty, and is never promoted.
  const config = join(other?.dir ?? "", "engines", "left", "redis.conf");
  await vi.waitFor(async () => expect(await readFile(config, "utf8")).toMatch(/^appendonly yes$/m), LONG);
  // Crash the replica, then the primary. The replica returns first, with stale data.
  const crash = async (host: AgentProcess): Promise<void> => {
    await host.stop("SIGKILL");
    const workDir = join(host.dir, "databases", "left");
    await killWithWatchdog({ host, kind: "redis", name: "left", address: "", workDir });
  };
  await crash(other as AgentProcess);
  await vi.waitFor(() => client.write(addresses[0] ?? "", "b", "y"), LONG);
  // Wait for the registry to record that the replica is out of sync.
  await vi.waitFor(async () => {
    const record = await primaryRecordOf(writer as AgentProcess, created.nodes[0]?.uuid ?? "");
    expect(record).toMatchObject({ synced: [], among: [created.nodes[1]?.uuid] });
  }, LONG);
  await crash(writer as AgentProcess);
  const third = agents.find((agent) => agent !== writer && agent !== other) as AgentProcess;
  const thirdCli = new MusterCommand(third);
  await other?.start();
  const refused = await vi.waitFor(async () => {
    const result = await thirdCli.run("databases", "switchover", "left");
    expect(result.err).toContain("the database has no primary");
    return result;
  }, LONG);
  expect(refused.err).toContain("muster databases switchover left --to HOST --force");
  const now = await thirdCli.databases("switchover", "left", "--to", other?.name ?? "", "--force");
  expect(now.nodes[0]).toMatchObject({ host: other?.name, takes_writes: true });
  expect(await client.missing(now.nodes[0]?.address ?? "", ["a", "b"])).toEqual(["b"]);
  await writer?.start();
  for (const agent of agents) await untilClusterHealthy(agent, agents.length);
  await thirdCli.runJson("databases", "delete", "left", "--no-backup", "--force");
});
