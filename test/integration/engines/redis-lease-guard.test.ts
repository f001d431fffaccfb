import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";

import { afterEach, beforeEach, expect, test, vi } from "vitest";

import { FENCE_REPLICA_COUNT, REPLICAS_NEEDED } from "#agent/databases/engines/redis/fence-commands.ts";
import type { Call, Target } from "#agent/databases/engines/redis/watchdog-messages.ts";
import type { StoredPrimary } from "#agent/databases/engines/redis/lease-handler.ts";
import { identify, isAlive, type ProcessIdentity } from "#agent/host/supervision/process-identity.ts";
import { uptimeMs } from "#agent/host/supervision/uptime.ts";
import { PipelineConnection } from "#agent/lib/redis-pipeline-connection.ts";
import { freePort } from "#test/support/fleet/free-port.ts";
import { issueTestCertificate } from "#test/support/certificates.ts";
import { UnsupervisedWatchdog } from "./watchdog-process-fixture.ts";

// Tests that an idle Redis primary is fenced although the processes that enforce its lease are killed.

const LONG = { timeout: 30_000 };
const LAUNCHER = fileURLToPath(import.meta.resolve("#agent/privileged/signal-pipes.pl"));
const LOGIN = { name: "default", password: "secret" };
const NODE = {
  type: "delegate",
  node: "a",
  pid: null,
  network: { listen: [], key: null },
  mayResume: true,
} as const;

let stack: AsyncDisposableStack;
let directory: string;
let target: Target & { readonly process: ProcessIdentity };
let watchdog: UnsupervisedWatchdog;

beforeEach(async () => {
  stack = new AsyncDisposableStack();
  directory = await mkdtemp(join(tmpdir(), "muster-guard-"));
  stack.defer(() => rm(directory, { recursive: true }));
  restartWatchdog();
});
afterEach(() => stack.disposeAsync());

function restartWatchdog(env = process.env): void {
  watchdog = stack.use(new UnsupervisedWatchdog(directory, env));
}

async function startRedis(
  lines: readonly string[] = [],
  access: Partial<Target> = {},
  launcher: readonly string[] = [],
): Promise<void> {
  const port = await freePort();
  const ports = access.tls ? ["port 0", `tls-port ${port}`] : [`port ${port}`];
  const config = [...ports, "bind 127.0.0.1", `requirepass ${LOGIN.password}`, ...lines];
  await writeFile(join(directory, "redis.conf"), config.join("\n"));
  const [program, ...args] = [...launcher, "redis-server", "redis.conf"];
  const redis = spawn(program, args, { cwd: directory, detached: true, stdio: "ignore" });
  const exited = once(redis, "exit");
  stack.defer(async () => {
    redis.kill("SIGKILL");
    await exited;
  });
  const endpoint = { host: "127.0.0.1", port, login: LOGIN, tls: null, renamed: {}, ...access };
  const process = identify(redis.pid ?? 0) as ProcessIdentity;
  target = { ...endpoint, process, runId: null, replicaLag: "10", confirmsWrites: false };
  const info = await vi.waitFor(() => send("INFO", "server"), LONG);
  const runId = /run_id:(\w+)/.exec(String(info))?.[1] ?? "";
  target = { ...target, runId, promotion: { term: 1, runId, replicasNeeded: "0" } };
}

async function send(...command: string[]): Promise<unknown> {
  const connection = new PipelineConnection(target);
  const replies = connection.send([["AUTH", LOGIN.password], command]);
  return (await replies.finally(() => connection.socket.destroy())).at(-1);
}

const leaseFile = () => join(directory, "armed");
const call = (request: Call) => watchdog.call({ ...request, leaseFile: leaseFile(), target });
const isFenced = async () =>
  String(await send("CONFIG", "GET", REPLICAS_NEEDED)).endsWith(FENCE_REPLICA_COUNT);
const untilFenced = () => vi.waitFor(async () => expect(await isFenced()).toBe(true), LONG);
const isStopped = async ({ pid } = target.process) =>
  (await readFile(`/proc/${pid}/stat`, "utf8")).includes(") T ");
const untilGone = (guard: ProcessIdentity) => vi.waitUntil(() => !isAlive(guard), LONG);

async function storedGuards(): Promise<readonly ProcessIdentity[]> {
  const [, json = ""] = (await readFile(join(directory, "primaries"), "utf8")).split("\n");
  return (JSON.parse(json) as [string, StoredPrimary][]).flatMap(([, { guards }]) => guards);
}

/** Returns the primary's only guard, once that is not `former`. */
function currentGuard(former?: ProcessIdentity): Promise<ProcessIdentity> {
  return vi.waitFor(async () => {
    const guards = await storedGuards();
    expect(guards.map(({ pid }) => pid === former?.pid)).toEqual([false]);
    return guards[0] as ProcessIdentity;
  }, LONG);
}

/** Gives Redis a lease. Returns its guard and its expiry. */
async function lease(ms = 2500) {
  await call({ type: "confirm" });
  const untilMs = Math.floor(uptimeMs()) + ms;
  await call({ type: "renew", untilMs });
  expect(await call({ type: "confirm" })).toMatchObject({ isReady: true, warning: null });
  await vi.waitFor(async () => expect(Number(await readFile(leaseFile(), "utf8"))).toBe(untilMs), LONG);
  return { guard: await currentGuard(), untilMs };
}

test.each(["SIGKILL", "SIGSTOP"] as const)(
  "a primary is fenced at its lease's expiry after its watchdog got %s",
  async (signal) => {
    await startRedis();
    const { guard, untilMs } = await lease();
    watchdog.process.kill(signal);
    await untilFenced();
    expect(uptimeMs()).toBeGreaterThanOrEqual(untilMs);
    await watchdog.kill();
    await untilGone(guard);
    expect([await isStopped(), await send("GET", "a")]).toEqual([false, null]);
  },
);

test("a guard fences a primary with TLS and renamed commands", async () => {
  const { certificate, key } = await issueTestCertificate({ name: "redis" });
  await writeFile(join(directory, "redis.pem"), `${certificate}\n${key}`);
  const tls = ["tls-cert-file redis.pem", "tls-key-file redis.pem", "tls-auth-clients no"];
  await startRedis([...tls, "rename-command CLIENT visitors"], { tls: {}, renamed: { CLIENT: "visitors" } });
  const { guard } = await lease();
  await watchdog.kill();
  await untilGone(guard);
  expect(await isStopped()).toBe(false);
  expect(await isFenced()).toBe(true);
});

test.each(["guard", "watchdog"])(
  "the kernel stops a primary whose guard and watchdog are killed, the %s first, until it has a lease again",
  async (first) => {
    await startRedis();
    await send("SET", "a", "1");
    const { guard } = await lease();
    const pids = [guard.pid, watchdog.process.pid ?? NaN];
    // The watchdog must not replace the guard between the two signals.
    watchdog.process.kill("SIGSTOP");
    for (const pid of first === "guard" ? pids : pids.toReversed()) process.kill(pid, "SIGKILL");
    await Promise.all([watchdog.exited, untilGone(guard)]);
    await vi.waitUntil(isStopped, LONG);
    restartWatchdog();
    await call({ type: "renew", untilMs: uptimeMs() + 60_000 });
    expect(await send("INCR", "a")).toBe(2);
  },
);

test("a restarted watchdog continues a primary that its predecessor had yet to continue", async () => {
  await startRedis();
  const { guard } = await lease(8000);
  await watchdog.kill();
  // The state after a guard was killed and replaced: the recorded guard runs, and Redis is stopped.
  process.kill(target.process.pid, "SIGSTOP");
  await vi.waitUntil(isStopped, LONG);
  restartWatchdog();
  await call({ type: "renew", untilMs: uptimeMs() + 60_000 });
  await vi.waitUntil(async () => !(await isStopped()), { timeout: 5000 });
  await currentGuard(guard);
  expect(await send("INCR", "a")).toBe(1);
});

test("a primary that the guard cannot signal is stopped and continued through its signal pipes", async () => {
  await promisify(execFile)("mkfifo", ["STOP", "CONT"], { cwd: directory });
  await startRedis([], { signalPipes: directory }, ["perl", LAUNCHER, directory]);
  const redis = target.process;
  // The guard's own signals go to another process group, as if Redis had another user.
  const other = spawn("sleep", ["600"], { detached: true, stdio: "ignore" });
  stack.defer(() => void other.kill("SIGKILL"));
  target = { ...target, process: identify(other.pid ?? 0) as ProcessIdentity };

  const { guard } = await lease(60_000);
  watchdog.process.kill("SIGSTOP");
  process.kill(guard.pid, "SIGKILL");
  await watchdog.kill();
  await vi.waitUntil(() => isStopped(redis), LONG);
  restartWatchdog();
  await call({ type: "renew", untilMs: uptimeMs() + 60_000 });
  expect(await send("INCR", "a")).toBe(1);

  const last = await currentGuard(guard);
  await call({ type: "release" });
  await untilGone(last);
  expect(await send("INCR", "a")).toBe(2);
});

test("a primary that runs an endless script is stopped once only its guard is left", async () => {
  await startRedis(["lua-time-limit 10"]);
  await lease();
  await watchdog.kill();
  send("EVAL", "while true do end", "0").catch(() => {});
  await vi.waitUntil(isStopped, LONG);
});

test.each([
  ["is killed", (guard: ProcessIdentity) => process.kill(guard.pid, "SIGKILL")],
  ["loses its connection", () => send("CLIENT", "KILL", "TYPE", "normal")],
])("a guard that %s is replaced, and the primary keeps accepting writes", async (_name, inject) => {
  await startRedis();
  const { guard } = await lease(60_000);
  await inject(guard);
  await currentGuard(guard);
  expect(await send("SET", "a", "1")).toBe("OK");
});

test("a guard is replaced before Redis closes its idle connection", async () => {
  await startRedis(["timeout 4"]);
  const { guard } = await lease(60_000);
  const idleSeconds = async () =>
    String(await send("CLIENT", "LIST")).match(/(?<=idle=)\d+(?=.*cmd=client)/g);
  const seen = new Set<string>();
  while (isAlive(guard)) for (const seconds of (await idleSeconds()) ?? []) seen.add(seconds);
  expect(seen).not.toContain("5");
});

test("a restarted watchdog takes the lease over from the guard, without an agent", async () => {
  await startRedis();
  const { guard, untilMs } = await lease(8000);
  await watchdog.kill();
  restartWatchdog();
  await currentGuard(guard);
  await untilGone(guard);
  expect(await send("SET", "a", "1")).toBe("OK");
  await untilFenced();
  expect(uptimeMs()).toBeGreaterThanOrEqual(untilMs);
});

test("a released primary is left alone", async () => {
  await startRedis();
  const { guard } = await lease();
  await call({ type: "release" });
  await untilGone(guard);
  await vi.waitFor(async () => expect(await storedGuards()).toEqual([]), LONG);
  expect(await send("SET", "a", "1")).toBe("OK");
});

test("a primary has a guard only while a replica could replace it", async () => {
  await startRedis();
  const delegate = (...nodes: string[]) => {
    const primary = { term: 1, untilMs: 0, grantors: nodes.map((node) => ({ node, addresses: [] })) };
    const recipient = { engine: "redis", leaseFile: leaseFile() } as const;
    return watchdog.call({ ...NODE, recipient, delegation: { replicaset: "s", term: 1, primary } });
  };
  const { guard } = await lease();
  await delegate();
  await untilGone(guard);
  await vi.waitFor(async () => expect(await delegate("b")).toMatchObject({ isReady: true }), LONG);
  await watchdog.kill();
  await untilFenced();
});

test("without perl, a primary accepts writes, and the agent is warned", async () => {
  await startRedis();
  await watchdog.kill();
  restartWatchdog({ PATH: directory });
  await call({ type: "renew", untilMs: uptimeMs() + 60_000 });
  const { isReady, warning } = await call({ type: "confirm" });
  expect([isReady, warning]).toEqual([true, expect.stringContaining("install perl")]);
  expect(await send("SET", "a", "1")).toBe("OK");
});
