import { access, mkdir, mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { brotliDecompressSync } from "node:zlib";

import { createClient } from "redis";
import { expect, test, vi } from "vitest";

import { anywhere } from "#test/support/locate.ts";
import { SystemClock } from "#agent/clock/system-clock.ts";
import type { EngineSetting } from "#agent/ports/engines.ts";
import { Supervisor } from "#agent/supervision/supervisor.ts";
import { uptimeMs } from "#agent/supervision/uptime.ts";
import { DRIVERS } from "#agent/databases/engines/kinds.ts";
import { ENGINE_LEASE_MS, ENGINE_SEAL_MS } from "#shared/lib/limits.ts";
import { freePort } from "#test/support/free-port.ts";
import { RecordingLog } from "#test/support/recording-log.ts";

const clock = new SystemClock();
const END = { timeoutMs: 5000 };
const lease = () => ({ term: 1, untilMs: uptimeMs() + ENGINE_LEASE_MS - ENGINE_SEAL_MS });

async function releasedGuard(): Promise<string> {
  const packed = await readFile(new URL("../released/agent-0.2.0.json.br", import.meta.url));
  const files = JSON.parse(brotliDecompressSync(packed).toString("utf8")) as Record<string, string>;
  return files["guard.sh"] ?? "";
}

test("a running 0.2.0 lease watchdog is replaced without rejecting a write", async () => {
  const root = await mkdtemp(join(tmpdir(), "muster-former-"));
  const [folder, workDir, file] = [join(root, "agent"), join(root, "work"), join(root, "guard.sh")];
  const guardFolder = join(folder, "guard");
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
  await mkdir(folder);
  await writeFile(file, await releasedGuard());
  // Version 0.2.0 left Redis's default user without a password.
  const open = "user default on nopass ~* &* +@all -psync -sync";
  await writeFile(join(folder, "redis.conf"), `min-replicas-to-write 2147483647\n${open}\n`);
  /** Creates the supervisor and the driver of one agent run. */
  const live = async () => {
    const supervisor = new Supervisor({ clock, log: new RecordingLog() });
    return {
      supervisor,
      hosted: await DRIVERS[setting.engine].host({ clock, supervisor }, setting, {
        uuid: "u",
        folder,
        locate: anywhere,
        watcher: {},
      }),
    };
  };
  const before = await live();
  const writer = createClient({ RESP: 2, socket: { host: "127.0.0.1", port } }).on("error", () => {});
  let after: Awaited<ReturnType<typeof live>> | null = null;
  try {
    before.hosted.run?.();
    const replicaSet = { uuid: "s", master: { uuid: "u", address: `127.0.0.1:${port}` }, peers: [] };
    const configure = () =>
      before.hosted.engine.configure({ user: null, replUser: null, cfg: {}, replicaSet });
    await vi.waitFor(configure, { timeout: 30_000 });
    const memory = join(folder, "redis.json");
    before.supervisor.run({
      command: ["bash", file, "127.0.0.1", String(port), memory],
      workDir: guardFolder,
    });
    await vi.waitFor(() => access(join(guardFolder, "lease")), { timeout: 30_000 });
    await vi.waitFor(() => before.hosted.engine.promote({ after: null, timeoutMs: 0, lease: lease() }), {
      timeout: 30_000,
    });
    await before.hosted.engine.prolong(lease());
    await before.hosted.engine[Symbol.asyncDispose]();
    await before.supervisor[Symbol.asyncDispose]();
    await writer.connect();
    await writer.sendCommand(["SET", "a", "0"]);

    const over = new AbortController();
    const writing = (async () => {
      for (let n = 1; !over.signal.aborted; n += 1) await writer.sendCommand(["SET", "a", String(n)]);
    })();
    after = await live();
    for (const endMs = uptimeMs() + 2 * ENGINE_LEASE_MS; uptimeMs() < endMs; await pause(200)) {
      after.hosted.guard();
      await after.hosted.engine.prolong(lease());
    }
    over.abort();
    await writing;
    await expect(access(`${guardFolder}-0.2.0`)).rejects.toThrow("ENOENT");
  } finally {
    writer.destroy();
    await after?.hosted.engine[Symbol.asyncDispose]();
    const { supervisor } = after ?? before;
    for (const each of [guardFolder, `${guardFolder}-0.2.0`, workDir]) await supervisor.end(each, END);
    await rm(root, { recursive: true });
  }
});
