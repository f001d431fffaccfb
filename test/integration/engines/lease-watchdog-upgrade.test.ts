import { access, mkdir, mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { brotliDecompressSync } from "node:zlib";

import { createClient } from "redis";
import { expect, test, vi } from "vitest";

import { permissiveLocator } from "#test/support/database-path-locator.ts";
import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import type { EngineSetting } from "#agent/ports/database-engines.ts";
import { Supervisor } from "#agent/host/supervision/supervisor.ts";
import { uptimeMs } from "#agent/host/supervision/uptime.ts";
import { DRIVERS } from "#agent/databases/engines/supported-engines.ts";
import { ENGINE_LEASE_MS, ENGINE_FENCE_MS } from "#shared/lib/limits.ts";
import { freePort } from "#test/support/fleet/free-port.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";

const clock = new SystemClock();
const END = { timeoutMs: 5000 };
const lease = () => ({ term: 1, untilMs: uptimeMs() + ENGINE_LEASE_MS - ENGINE_FENCE_MS });

async function readReleasedWatchdog(): Promise<string> {
  const packed = await readFile(new URL("../../package/released/agent-0.2.0.json.br", import.meta.url));
  const files = JSON.parse(brotliDecompressSync(packed).toString("utf8")) as Record<string, string>;
  return files["guard.sh"] ?? "";
}

test("a running 0.2.0 lease watchdog is replaced without rejecting a write", async () => {
  const root = await mkdtemp(join(tmpdir(), "muster-former-"));
  const [directory, workDir, file] = [join(root, "agent"), join(root, "work"), join(root, "guard.sh")];
  const watchdogDirectory = join(directory, "guard");
  const port = await freePort();
  const listen = { address: "127.0.0.1", port };
  const setting: EngineSetting = {
    engine: "redis",
    name: "cache",
    uuid: null,
    workDir,
    listen,
    command: null,
    managed: true,
  };
  await mkdir(directory);
  await writeFile(file, await readReleasedWatchdog());
  // Version 0.2.0 left Redis's default user without a password.
  const open = "user default on nopass ~* &* +@all -psync -sync";
  await writeFile(join(directory, "redis.conf"), `min-replicas-to-write 2147483647\n${open}\n`);
  /** Creates the supervisor and the driver of one agent run. */
  const startAgentRun = async () => {
    const supervisor = new Supervisor({ clock, log: new RecordingLog() });
    return {
      supervisor,
      hosted: await DRIVERS[setting.engine].host({ clock, supervisor }, setting, {
        uuid: "u",
        directory,
        locate: permissiveLocator,
        watcher: {},
      }),
    };
  };
  const before = await startAgentRun();
  const writer = createClient({ RESP: 2, socket: { host: "127.0.0.1", port } }).on("error", () => {});
  let after: Awaited<ReturnType<typeof startAgentRun>> | null = null;
  try {
    before.hosted.run?.();
    const replicaSet = { uuid: "s", master: { uuid: "u", address: `127.0.0.1:${port}` }, peers: [] };
    const configure = () =>
      before.hosted.engine.configure({ user: null, replUser: null, cfg: {}, replicaSet });
    await vi.waitFor(configure, { timeout: 30_000 });
    const localStatePath = join(directory, "redis.json");
    before.supervisor.run({
      command: ["bash", file, "127.0.0.1", String(port), localStatePath],
      workDir: watchdogDirectory,
    });
    await vi.waitFor(() => access(join(watchdogDirectory, "lease")), { timeout: 30_000 });
    await vi.waitFor(() => before.hosted.engine.promote({ after: null, timeoutMs: 0, lease: lease() }), {
      timeout: 30_000,
    });
    await before.hosted.engine.renewLease(lease());
    await before.hosted.engine[Symbol.asyncDispose]();
    await before.supervisor[Symbol.asyncDispose]();
    await writer.connect();
    await writer.sendCommand(["SET", "a", "0"]);

    const over = new AbortController();
    const writing = (async () => {
      for (let n = 1; !over.signal.aborted; n += 1) await writer.sendCommand(["SET", "a", String(n)]);
    })();
    after = await startAgentRun();
    for (const endMs = uptimeMs() + 2 * ENGINE_LEASE_MS; uptimeMs() < endMs; await pause(200)) {
      after.hosted.startWatchdog();
      await after.hosted.engine.renewLease(lease());
    }
    over.abort();
    await writing;
    await expect(access(`${watchdogDirectory}-0.2.0`)).rejects.toThrow("ENOENT");
  } finally {
    writer.destroy();
    await after?.hosted.engine[Symbol.asyncDispose]();
    const { supervisor } = after ?? before;
    for (const each of [watchdogDirectory, `${watchdogDirectory}-0.2.0`, workDir])
      await supervisor.end(each, END);
    await rm(root, { recursive: true });
  }
});
