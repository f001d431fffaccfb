import { createSocket } from "node:dgram";
import { mkdtemp, readFile, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterEach, beforeEach, expect, test, vi } from "vitest";

import { WatchdogFailsafeChannel } from "#agent/databases/ha/watchdog-failsafe-channel.ts";
import { Supervisor } from "#agent/host/supervision/supervisor.ts";
import { uptimeMs } from "#agent/host/supervision/uptime.ts";
import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { freePort } from "#test/support/fleet/free-port.ts";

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
  return { channel, hasQuorum, workDir, address, pid, watched: { node, addresses: [address] } };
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
