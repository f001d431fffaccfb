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
import { identify } from "#agent/host/supervision/process-identity.ts";
import { redisStateFile } from "#agent/databases/engines/redis/local-state.ts";
import { DRIVERS } from "#agent/databases/engines/supported-engines.ts";
import { ENGINE_LEASE_MS, ENGINE_FENCE_MS } from "#shared/lib/limits.ts";
import { freePort } from "#test/support/fleet/free-port.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";

const clock = new SystemClock();
const LONG = { timeout: 30_000 };
const END = { timeoutMs: 5000 };
const lease = () => ({ term: 1, untilMs: uptimeMs() + ENGINE_LEASE_MS - ENGINE_FENCE_MS });

async function readReleasedWatchdog(version: string): Promise<string> {
  const packed = await readFile(new URL(`../../package/released/agent-${version}.json.br`, import.meta.url));
  const files = JSON.parse(brotliDecompressSync(packed).toString("utf8")) as Record<string, string>;
  return files["guard.sh"] ?? "";
}

// Version 0.1.0 had no watchdog.
test.each(["0.2.0", "0.3.0"])(
  "a running %s lease watchdog is replaced without rejecting a write",
  async (version) => {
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
    await writeFile(file, await readReleasedWatchdog(version));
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
      await vi.waitFor(configure, LONG);
      const localStatePath = join(directory, "redis.json");
      before.supervisor.run({
        command: ["bash", file, "127.0.0.1", String(port), localStatePath],
        workDir: watchdogDirectory,
      });
      await vi.waitFor(() => access(join(watchdogDirectory, "lease")), LONG);
      // Promote as the released agents did, with the long lease of an agent that restarts.
      const untilMs = Math.floor(uptimeMs()) + 5000;
      await writeFile(join(watchdogDirectory, "lease"), `${untilMs}\n`);
      const armed = async () => Number(await readFile(join(watchdogDirectory, "armed"), "utf8"));
      await vi.waitFor(async () => expect(await armed()).toBe(untilMs), LONG);
      await vi.waitFor(() => before.hosted.engine.promote({ after: null, timeoutMs: 0 }), LONG);
      await before.hosted.engine[Symbol.asyncDispose]();
      await redisStateFile(localStatePath).change(({ ownRunId }) => ({
        promotion: { term: 1, runId: ownRunId ?? "" },
      }));
      const script = before.supervisor.pidOf(watchdogDirectory) ?? 0;
      await before.supervisor[Symbol.asyncDispose]();
      await writer.connect();
      await writer.sendCommand(["SET", "a", "0"]);

      const over = new AbortController();
      const writing = (async () => {
        for (let n = 1; !over.signal.aborted; n += 1) await writer.sendCommand(["SET", "a", String(n)]);
      })();
      after = await startAgentRun();
      after.hosted.startWatchdog();
      // The takeover needs no new lease.
      await vi.waitUntil(() => identify(script) === null, LONG);
      for (; uptimeMs() < untilMs + ENGINE_FENCE_MS; await pause(200))
        expect(await after.hosted.engine.renewLease(lease())).toBe(true);
      over.abort();
      await writing;
      await vi.waitFor(() => expect(writer.sendCommand(["SET", "a", "late"])).rejects.toThrow(), LONG);
    } finally {
      if (writer.isOpen) writer.destroy();
      await after?.hosted.engine[Symbol.asyncDispose]();
      const { supervisor } = after ?? before;
      for (const each of [watchdogDirectory, join(directory, "watchdog"), workDir])
        await supervisor.end(each, END);
      await rm(root, { recursive: true });
    }
  },
);
