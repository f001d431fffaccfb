import { execFileSync, spawnSync } from "node:child_process";
import { mkdirSync, mkdtempSync, rmSync } from "node:fs";
import { open, readdir, rm, statfs, truncate, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterEach, beforeEach, describe, expect, test } from "vitest";

import {
  leaderOf,
  skewedClockEnv,
  TestFleet,
  untilVoters,
  type AgentProcess,
} from "#test/support/fleet/agent-processes.ts";
import { NotifyReceiver } from "#test/support/fakes/systemd-notify-receiver.ts";

// Tests agents whose data directories are on small dedicated file systems that get filled or frozen.

/** Why these tests are skipped, or null if they can run. They need root and permission to mount. */
const reason = findSkipReason();

function findSkipReason(): string | null {
  if (process.getuid?.() !== 0) return "needs root, to mount small file systems";
  const dir = mkdtempSync(join(tmpdir(), "muster-mount-"));
  const { status } = spawnSync("mount", ["-t", "tmpfs", "-o", "size=1m", "tmpfs", dir]);
  if (status === 0) execFileSync("umount", [dir]);
  rmSync(dir, { recursive: true });
  return status === 0 ? null : "this system does not let root mount a tmpfs";
}

let fleet: TestFleet;
let mounts: string[];

beforeEach(async () => {
  fleet = await TestFleet.create();
  mounts = [];
});

afterEach(async () => {
  await Promise.all(fleet.agents.map((agent) => agent.stop("SIGKILL")));
  for (const dir of mounts) execFileSync("umount", [dir]);
  await fleet[Symbol.asyncDispose]();
});

/** Forms a cluster, calling `prepare` to mount each data directory before its agent starts. */
async function startCluster(
  size: number,
  prepare: (agent: AgentProcess) => Promise<void>,
  env: Record<string, string> = {},
): Promise<AgentProcess[]> {
  const agents: AgentProcess[] = [];
  for (let i = 0; i < size; i += 1) {
    const agent = await fleet.add(env);
    mkdirSync(agent.dir);
    await prepare(agent);
    agents.push(agent);
  }
  await Promise.all(agents.map((agent) => agent.start()));
  const [first, ...others] = agents as [AgentProcess, ...AgentProcess[]];
  expect((await first.create()).status).toBe(200);
  await first.untilState("completed");
  for (const agent of others) {
    expect((await agent.join([first])).status).toBe(200);
    await agent.untilState("completed");
  }
  await untilVoters(agents, size);
  return agents;
}

function mount(args: readonly string[], dir: string): void {
  execFileSync("mount", [...args, dir]);
  mounts.push(dir);
}

/** Mounts an ext4 image, which supports `fsfreeze`, on the agent's data directory. */
async function mountFreezable({ dir, name }: AgentProcess): Promise<void> {
  const image = join(fleet.root, `${name}.img`);
  await writeFile(image, "");
  await truncate(image, 64 * 1024 * 1024);
  execFileSync("mkfs.ext4", ["-q", "-F", image]);
  mount(["-o", "loop", image], dir);
  expect(await readdir(dir)).toContain("lost+found");
}

/** Freezes the agent's file system, so that writes block until it is thawed. */
function freeze({ dir }: AgentProcess): Disposable & { thaw(): void } {
  execFileSync("fsfreeze", ["-f", dir]);
  let thawed = false;
  const thaw = (): void => {
    if (!thawed) execFileSync("fsfreeze", ["-u", dir]);
    thawed = true;
  };
  return { thaw, [Symbol.dispose]: thaw };
}

/** Fills the agent's disk until only `bytes` are free. */
async function fillExcept(agent: AgentProcess, bytes: number): Promise<void> {
  await free(agent);
  const { bavail, bsize } = await statfs(agent.dir);
  await writeFile(join(agent.dir, "ballast"), Buffer.alloc(bavail * bsize - bytes, 1));
}

/** Fills the agent's disk completely. */
async function fill(agent: AgentProcess): Promise<void> {
  await using file = await open(join(agent.dir, "ballast"), "w");
  for (const size of [1024 * 1024, 64 * 1024, 4096, 1]) {
    const block = Buffer.alloc(size, 1);
    // On a nearly full disk a write first succeeds partially, so repeat until one fails.
    let error: unknown = null;
    while (error === null) {
      error = await file.write(block).then(
        () => null,
        (reason: unknown) => reason,
      );
    }
    expect(error).toMatchObject({ code: "ENOSPC" });
  }
}

const free = (agent: AgentProcess): Promise<void> => rm(join(agent.dir, "ballast"), { force: true });

const zones = async (agent: AgentProcess): Promise<string[]> =>
  ((await agent.get("/api/v1/zone")).json.data as { name: string }[]).map(({ name }) => name);

const halted = async (agent: AgentProcess): Promise<string | null> =>
  (await agent.get("/muster/v1/status")).json.registry.halted as string | null;

/** Writes through `writer` until a disk error halts consensus on `victim`. */
async function writeUntilHalted(
  writer: AgentProcess,
  victim: AgentProcess,
  written: string[],
): Promise<void> {
  let i = 0;
  await victim.until("consensus stops for want of room", async () => {
    const name = `${victim.name} ${(i += 1)}`;
    const { status } = await writer.post("/api/v1/zone", { name });
    if (status === 200) written.push(name);
    return (await halted(victim)) !== null;
  });
}

describe.skipIf(reason !== null)(
  `a data directory on a small disk${reason === null ? "" : ` (${reason})`}`,
  () => {
    test("when one or all disks fill up, affected agents reject writes and recover once space is freed", async () => {
      const agents = await startCluster(3, async ({ dir }) =>
        mount(["-t", "tmpfs", "-o", "size=24m", "tmpfs"], dir),
      );
      const leader = await leaderOf(agents);
      const [victim, other] = agents.filter((agent) => agent !== leader) as [AgentProcess, AgentProcess];
      const written = ["before"];
      expect((await leader.post("/api/v1/zone", { name: "before" })).status).toBe(200);
      await victim.until("has the first zone", async () => (await zones(victim)).length === 1);

      await fill(victim);
      await writeUntilHalted(other, victim, written);
      expect(await halted(victim)).toMatch(/is paused because a disk write failed .*No space left on device/);
      const ready = await victim.call("/muster/v1/health/ready");
      expect(ready.status).toBe(503);
      expect(ready.json.reason).toContain("is paused because a disk write failed");
      const refused = await victim.post("/api/v1/zone", { name: "refused" });
      expect([refused.status, refused.json.error.message]).toEqual([503, "disk_full"]);
      expect(await zones(victim)).toContain("before");
      const age = async (): Promise<number> =>
        (await victim.get("/muster/v1/status")).json.registry.age_ms as number;
      const young = await age();
      await victim.until("its copy grows old", async () => (await age()) > young + 1000);
      expect((await other.post("/api/v1/zone", { name: "elsewhere" })).status).toBe(200);
      written.push("elsewhere");

      await free(victim);
      await victim.until("takes part again", async () => (await halted(victim)) === null);
      await victim.until("has caught up", async () => (await zones(victim)).includes("elsewhere"));
      expect((await victim.post("/api/v1/zone", { name: "here again" })).status).toBe(200);
      written.push("here again");

      for (const agent of agents) await fill(agent);
      for (const agent of agents) {
        await agent.until("writes are refused", async () => {
          const { status, json } = await agent.post("/api/v1/zone", { name: `full ${agent.name}` });
          return status === 503 && ["disk_full", "quorum_lost"].includes(String(json.error.message));
        });
        expect(await zones(agent)).toEqual(expect.arrayContaining(written));
      }
      for (const agent of agents) await free(agent);
      for (const agent of agents) {
        await agent.until("writes are taken again", async () => {
          const { status } = await agent.post("/api/v1/zone", { name: `after ${agent.name}` });
          return status === 200 || status === 409;
        });
      }
      for (const agent of agents) {
        await agent.until("all that was acknowledged is here", async () => {
          const there = await zones(agent);
          expect(new Set(there).size).toBe(there.length);
          return [...written, "after host-1", "after host-2", "after host-3"].every((name) =>
            there.includes(name),
          );
        });
      }
      // Data written after the store was reopened must survive a restart.
      await victim.stop("SIGKILL");
      await victim.start();
      await victim.until("is back", async () => (await zones(victim)).includes("after host-3"));
      expect(victim.output).not.toContain("StoreDamaged");
    });

    test("a sole leader rejects writes while free space is below disk.reserve_mb", async () => {
      const [agent] = (await startCluster(
        1,
        async ({ dir }) => mount(["-t", "tmpfs", "-o", "size=64m", "tmpfs"], dir),
        { MUSTER_DISK_RESERVE_MB: "1" },
      )) as [AgentProcess];
      const status = async (): Promise<number> =>
        (await agent.post("/api/v1/zone", { name: `at ${Date.now()}` })).status;
      await fillExcept(agent, 512 * 1024);
      await agent.until("takes no writes", async () => (await status()) === 503);
      // 2 MiB is above the configured reserve but below the default reserve of 5% of the disk.
      await fillExcept(agent, 2 * 1024 * 1024);
      await agent.until("takes writes", async () => (await status()) === 200);
    });

    test("a disk frozen for a minute stops systemd watchdog pings, and graceful shutdown times out", async () => {
      await using manager = await NotifyReceiver.start();
      const [agent] = (await startCluster(1, mountFreezable, {
        ...skewedClockEnv(),
        NOTIFY_SOCKET: manager.socket,
        WATCHDOG_USEC: "1000000",
      })) as [AgentProcess];
      using frozenDisk = freeze(agent);
      await agent.until("does not feed its watchdog", async () => {
        agent.signal("SIGUSR2");
        return agent.output.includes("agent is unhealthy; skipping the systemd watchdog keep-alive");
      });
      const code = agent.stop("SIGTERM");
      await agent.until("gives up", async () => agent.output.includes("graceful shutdown timed out"));
      frozenDisk.thaw();
      expect(await code).toBe(1);
    });

    test("a leader with a frozen disk is replaced, and follows after the thaw", async () => {
      const agents = await startCluster(3, mountFreezable);
      const frozen = await leaderOf(agents);
      const rest = agents.filter((agent) => agent !== frozen);
      using frozenDisk = freeze(frozen);
      // No client is writing, so the canary write detects the frozen disk, unless a controller's write hangs first.
      for (const agent of rest) {
        await agent.until("another one leads", async () => {
          const { leader } = (await agent.get("/muster/v1/status")).json.registry as {
            leader: string | null;
          };
          return leader !== null && leader !== frozen.name;
        });
      }
      await frozen.until("knows that it does not lead", async () => {
        return (await frozen.get("/muster/v1/status")).json.registry.role !== "leader";
      });
      expect((await (rest[0] as AgentProcess).post("/api/v1/zone", { name: "without it" })).status).toBe(200);
      frozenDisk.thaw();
      await frozen.until("follows", async () => (await zones(frozen)).includes("without it"));
      expect(await halted(frozen)).toBeNull();
    });
  },
);
