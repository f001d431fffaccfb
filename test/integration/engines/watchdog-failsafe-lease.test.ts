import { createSocket } from "node:dgram";
import { execFileSync } from "node:child_process";
import { mkdtemp, readFile, rename, rm, stat, symlink, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterEach, beforeEach, expect, test, vi } from "vitest";

import { DELEGATIONS_FILE, WATCHDOG_SOCKET } from "#agent/databases/engines/watchdog/messages.ts";
import { WatchdogFailsafeChannel } from "#agent/databases/ha/watchdog-failsafe-channel.ts";
import { Supervisor } from "#agent/host/supervision/supervisor.ts";
import { uptimeMs } from "#agent/host/supervision/uptime.ts";
import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import { ENGINE_LEASE_MS } from "#shared/lib/limits.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { freePort } from "#test/support/fleet/free-port.ts";
import { UnsupervisedWatchdog } from "./watchdog-process-fixture.ts";

// Tests the failsafe lease between real watchdog processes. test/sim/databases/ tests the protocol.

const LONG = { timeout: 20_000, interval: 50 };
const REPLICA = { replicaset: "set", term: 7, primary: null };
const clock = new SystemClock();

let stack: AsyncDisposableStack;
beforeEach(() => void (stack = new AsyncDisposableStack()));
afterEach(() => stack.disposeAsync());

async function startHost(node: string, key = "key") {
  const workDir = await mkdtemp(join(tmpdir(), "muster-watchdog-"));
  stack.defer(() => rm(workDir, { recursive: true }));
  const directory = join(workDir, "watchdog");
  const supervisor = stack.use(new Supervisor({ clock, log: new RecordingLog() }));
  stack.defer(() => supervisor.end(directory, { timeoutMs: 1000 }));
  const address = { address: "127.0.0.1", port: await freePort() };
  const datagramKey = { current: () => btoa(key), onChange: () => new DisposableStack() };
  const hasQuorum = vi.fn(async () => false);
  const channel = stack.use(
    new WatchdogFailsafeChannel(
      { clock, supervisor, datagramKey, hasQuorum },
      { directory, listen: [address], node, workDir, recipient: { engine: "tarantool", workDir } },
    ),
  );
  await channel.delegate(REPLICA);
  const pid = () => supervisor.pidOf(directory) ?? NaN;
  /** Kills the watchdog, which the agent then does not restart. */
  const killWatchdog = async (): Promise<void> => {
    await supervisor[Symbol.asyncDispose]();
    await supervisor.kill(directory, { timeoutMs: 5000 });
  };
  /** Ends the agent, and starts a watchdog without it. */
  const restartWatchdog = async (): Promise<UnsupervisedWatchdog> => {
    await channel[Symbol.asyncDispose]();
    const watchdog = stack.use(new UnsupervisedWatchdog(directory));
    await watchdog.call({ type: "confirmQuorum", node: "" });
    return watchdog;
  };
  const [file, watched] = [join(directory, DELEGATIONS_FILE), { node, addresses: [address] }];
  return {
    channel,
    hasQuorum,
    workDir,
    directory,
    file,
    address,
    pid,
    watched,
    killWatchdog,
    restartWatchdog,
  };
}

type Host = Awaited<ReturnType<typeof startHost>>;

const lead = ({ channel }: Host, ...grantors: readonly Host[]) =>
  channel.delegate({
    ...REPLICA,
    primary: { term: 7, untilMs: 0, grantors: grantors.map((one) => one.watched) },
  });

const untilLeased = (primary: Host, grantor: Host) =>
  vi.waitFor(async () => expect((await lead(primary, grantor)).heldUntilMs).toBeGreaterThan(0), LONG);

test("a grant outlasts the lease, which reaches the database", async () => {
  const [primary, replica] = [await startHost("a"), await startHost("b")];
  await untilLeased(primary, replica);
  const { grantedUntilMs } = await replica.channel.delegate({ ...REPLICA, term: 8 });
  const { heldUntilMs } = await lead(primary, replica);
  expect(grantedUntilMs).toBeGreaterThan(heldUntilMs);
  const stored = () => readFile(join(primary.workDir, "muster.lease"), "utf8");
  await vi.waitFor(async () => expect(await stored()).toMatch(/^7 \d+ +\n$/), LONG);
});

test("a watchdog ignores junk and requests under another key", async () => {
  const [stranger, replica, other] = [
    await startHost("a", "other"),
    await startHost("b"),
    await startHost("c", "other"),
  ];
  const pid = replica.pid();
  const socket = stack.adopt(createSocket("udp4"), (one) => void one.close());
  for (const size of [0, 5, 32, 33, 2000])
    socket.send(Buffer.alloc(size, "{"), replica.address.port, "127.0.0.1");
  await lead(stranger, replica, other);
  await vi.waitFor(
    async () => expect((await other.channel.delegate(REPLICA)).grantedUntilMs).toBeGreaterThan(0),
    LONG,
  );
  expect(replica.hasQuorum).not.toHaveBeenCalled();
  expect(await replica.channel.delegate(REPLICA)).toEqual({ grantedUntilMs: 0, heldUntilMs: 0 });
  expect(replica.pid()).toBe(pid);
});

test("a new watchdog assumes a recent grant only if one was ever given", async () => {
  const [primary, replica] = [await startHost("a"), await startHost("b")];
  const grantAfterRestart = async (): Promise<number> => {
    const [pid, killedMs] = [replica.pid(), uptimeMs()];
    process.kill(pid, "SIGKILL");
    await vi.waitFor(() => expect([pid, NaN]).not.toContain(replica.pid()), LONG);
    return (await replica.channel.delegate(REPLICA)).grantedUntilMs - killedMs;
  };
  expect(await grantAfterRestart()).toBeLessThan(0);
  await untilLeased(primary, replica);
  await primary.channel.delegate(REPLICA);
  expect(await grantAfterRestart()).toBeGreaterThan(2500);
});

test("a hung watchdog is killed, since it could grant a lease to a replaced primary", async () => {
  const replica = await startHost("b");
  const pid = replica.pid();
  process.kill(pid, "SIGSTOP");
  await replica.channel.delegate({ ...REPLICA, term: 8 });
  expect(await readFile(`/proc/${pid}/stat`, "utf8").catch(() => "gone")).toMatch(/^gone|\) Z /);
});

const storedExpiry = async ({ workDir }: Host) =>
  Number((await readFile(join(workDir, "muster.lease"), "utf8").catch(() => "7 0")).split(" ")[1]);

/** Waits for a lease that was requested after now. */
async function untilRenewed(primary: Host): Promise<void> {
  const latestMs = uptimeMs() + ENGINE_LEASE_MS;
  await vi.waitFor(async () => expect(await storedExpiry(primary)).toBeGreaterThan(latestMs), LONG);
}

test("restarted watchdogs request and grant the lease without agents, again and again", async () => {
  const [primary, replica] = [await startHost("a"), await startHost("b")];
  await lead(primary, replica);
  expect((await stat(replica.file)).mode & 0o777).toBe(0o600);
  for (const host of [primary, replica]) await host.killWatchdog();
  for (let round = 0; round < 2; round += 1) {
    const watchdogs = await Promise.all([primary.restartWatchdog(), replica.restartWatchdog()]);
    await untilRenewed(primary);
    for (const watchdog of watchdogs) await watchdog.kill();
  }
});

/** Each leaves a killed watchdog whose successor must not act on the delegation of term 7. */
const OUTDATED: Record<string, (replica: Host) => Promise<unknown>> = {
  async "it had confirmed a later term"({ channel, killWatchdog }) {
    await channel.delegate({ ...REPLICA, term: 8 });
    await channel.delegate(REPLICA);
    await killWatchdog();
  },
  async "its agent learned of a later term while it was dead"({ channel, killWatchdog }) {
    await killWatchdog();
    await channel.delegate({ ...REPLICA, term: 8 });
  },
  async "its disk was too full for a later term"({ channel, file, killWatchdog }) {
    await rm(file);
    await symlink("/dev/full", file);
    await channel.delegate({ ...REPLICA, term: 8 });
    await killWatchdog();
  },
  async "its file is torn"({ file, killWatchdog }) {
    await killWatchdog();
    await writeFile(file, (await readFile(file, "utf8")).replace('"term":7', '"term":6'));
  },
  async "a watchdog of another version has run since"({ directory, killWatchdog }) {
    await killWatchdog();
    await writeFile(join(directory, "other"), "");
    await rename(join(directory, "other"), join(directory, WATCHDOG_SOCKET));
  },
};

test.each(Object.entries(OUTDATED))("a restarted watchdog grants nothing if %s", async (_name, prepare) => {
  const [primary, replica, other] = await Promise.all([startHost("a"), startHost("b"), startHost("c")]);
  await prepare(replica);
  await replica.restartWatchdog();
  await lead(primary, replica, other);
  await vi.waitUntil(() => other.hasQuorum.mock.calls.length >= 15, LONG);
  expect(await storedExpiry(primary)).toBe(0);
});

test("a watchdog whose disk hangs confirms no new term, and is not killed", async () => {
  const { channel, file, pid } = await startHost("b");
  const before = pid();
  await rm(file);
  execFileSync("mkfifo", [file]);
  await expect(channel.delegate({ ...REPLICA, term: 8 })).rejects.toThrow("has not stored");
  await readFile(file);
  await rm(file);
  await channel.delegate({ ...REPLICA, term: 8 });
  expect(pid()).toBe(before);
});

test("a second watchdog in a directory exits", async () => {
  const { directory } = await startHost("b");
  expect(await stack.use(new UnsupervisedWatchdog(directory)).exited).toEqual([1, null]);
});
