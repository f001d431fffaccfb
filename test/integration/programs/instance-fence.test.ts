import { spawn } from "node:child_process";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { expect, test, vi } from "vitest";

import { isAlive, type ProcessIdentity } from "#agent/host/supervision/process-identity.ts";
import { readPidFile } from "#agent/host/supervision/pid-file.ts";
import { uptimeMs } from "#agent/host/supervision/uptime.ts";
import { INSTANCE_LEASE_MS } from "#shared/lib/limits.ts";

const AGENT = new URL("../../support/instances/hanging-agent.ts", import.meta.url).pathname;

test("stops an instance before its lease expires even if the agent hangs", { timeout: 120_000 }, async () => {
  const root = await mkdtemp(join(tmpdir(), "muster-fence-"));
  const agent = spawn(process.execPath, [AGENT, root], { stdio: ["ignore", "ignore", "inherit"] });
  const waitForPidFile = (name: string): Promise<ProcessIdentity> =>
    vi.waitFor(
      async () => {
        const identity = await readPidFile(join(root, "instances", name));
        if (identity === null) throw new Error(`${name} does not run`);
        return identity;
      },
      { timeout: 60_000 },
    );
  try {
    const instance = await waitForPidFile("i-1");
    agent.kill("SIGSTOP");
    const stoppedMs = uptimeMs();
    expect(isAlive(instance)).toBe(true);
    await vi.waitFor(() => expect(isAlive(instance)).toBe(false), { timeout: 60_000, interval: 20 });
    // The instance's last lease was issued no later than the moment the agent was suspended.
    expect(uptimeMs()).toBeLessThan(stoppedMs + INSTANCE_LEASE_MS);
  } finally {
    agent.kill("SIGKILL");
    const fence = await waitForPidFile("fence");
    await rm(root, { recursive: true });
    const expectFenceExited = (): void => expect(isAlive(fence), "it has nothing to do any more").toBe(false);
    await vi.waitFor(expectFenceExited, { timeout: 30_000 });
  }
});
