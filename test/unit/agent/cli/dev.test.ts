import { spawn } from "node:child_process";
import { once } from "node:events";
import { chmodSync, chownSync, mkdtempSync, readFileSync, rmSync, statSync, writeFileSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterAll, describe, expect, test } from "vitest";

import { DevPidFile } from "#agent/cli/dev/agent-processes.ts";
import {
  requireFreePorts,
  DevClusterError,
  planDevAgents,
  loadCredentials,
  prepareDevAgent,
  type DevAgent,
} from "#agent/cli/dev/agent-setup.ts";
import { readConfig } from "#agent/config/read-config-sources.ts";
import { freePorts } from "#test/support/fleet/free-port.ts";
import { findTrialCluster } from "#agent/cli/dev/find-cluster.ts";

const root = mkdtempSync(join(tmpdir(), "muster-dev-"));
afterAll(() => rmSync(root, { recursive: true }));

function directory(name: string): string {
  return join(root, name);
}

describe("layout", () => {
  test("each agent has its own address and directory, and the same two ports", () => {
    const agents = planDevAgents({ dir: directory("a"), agents: 3, basePort: 9443 });
    expect(agents.map(({ name, url, meshPort }) => [name, url, meshPort])).toEqual([
      ["muster-1", "https://127.0.0.1:9443", 9444],
      ["muster-2", "https://127.0.0.2:9443", 9444],
      ["muster-3", "https://127.0.0.3:9443", 9444],
    ]);
    expect(new Set(agents.map(({ dir }) => dir)).size).toBe(3);
  });

  test("writes a valid config, even in a directory too deep for a unix socket", async () => {
    for (const dir of [directory("b"), directory(`b/${"deep/".repeat(30)}`)]) {
      const [agent] = planDevAgents({ dir, agents: 1, basePort: 9443 }) as [DevAgent];
      await prepareDevAgent(agent);
      await prepareDevAgent(agent); // Simulate a second start.
      const outcome = readConfig(["--config", agent.configFile], {});
      expect(outcome).toMatchObject({
        type: "run",
        config: { name: "muster-1", dataDir: join(agent.dir, "data") },
      });
    }
  });

  test("reports a port that is in use", async () => {
    const port = await freePorts("127.0.0.1", 2);
    await using server = createServer().listen(port, "127.0.0.2");
    await once(server, "listening");
    const agents = planDevAgents({ dir: directory("c"), agents: 2, basePort: port });
    await expect(requireFreePorts(agents)).rejects.toThrow(`127.0.0.2:${port} is in use by another process`);
  });
});

describe("credentials", () => {
  test("are generated once, persisted and owner-only", async () => {
    const created = await loadCredentials(directory("d"));
    expect(created.password.length).toBeGreaterThanOrEqual(16);
    const file = join(directory("d"), "credentials.json");
    expect(statSync(file).mode & 0o777).toBe(0o600);
    chmodSync(file, 0o644);
    expect(await loadCredentials(directory("d"))).toEqual(created);
    expect(statSync(file).mode & 0o777).toBe(0o600);
    expect(await loadCredentials(directory("e"))).not.toEqual(created);
  });

  test("a corrupt file is rejected, not regenerated, since the cluster uses the old credentials", async () => {
    await loadCredentials(directory("f"));
    const file = join(directory("f"), "credentials.json");
    writeFileSync(file, '{"username": "adm');
    await expect(loadCredentials(directory("f"))).rejects.toBeInstanceOf(DevClusterError);
    expect(readFileSync(file, "utf8")).toBe('{"username": "adm');
  });
});

describe("the record of a run", () => {
  /** Spawns a process that idles until killed, with `words` on its command line. */
  async function spawnIdleProcess(words: string): Promise<ReturnType<typeof spawn>> {
    const child = spawn(process.execPath, ["-e", "console.log(); setInterval(() => {}, 1000)", "--", words]);
    // Wait for output: a process's command line may not be visible right after spawning.
    await once(child.stdout, "data");
    return child;
  }

  async function writeRunRecord(dir: string, parent: number, agents: readonly number[]): Promise<DevPidFile> {
    await loadCredentials(dir); // Creates the directory.
    writeFileSync(join(dir, "running.json"), JSON.stringify({ parent, agents }));
    return new DevPidFile(dir);
  }

  test("stops leftover agents but not a process that reused a pid", async () => {
    const dir = directory("g");
    const [ours, unrelated] = [
      await spawnIdleProcess(`--config ${dir}/muster-1/muster.json`),
      await spawnIdleProcess("something else"),
    ];
    const ended = once(ours, "exit");
    const gone = 2 ** 22; // Above the highest possible pid.
    const messages: string[] = [];
    const record = await writeRunRecord(dir, gone, [ours.pid ?? 0, unrelated.pid ?? 0, gone]);
    await record.takeOver((line) => messages.push(line));
    expect((await ended)[1]).toBe("SIGTERM");
    expect(messages).toEqual([`stopping agent ${ours.pid}, left over from an earlier run`]);
    expect(unrelated.exitCode ?? unrelated.signalCode).toBeNull();
    unrelated.kill();
    await record.takeOver(() => expect.unreachable()); // No leftover agents remain.
  });

  test("leads the CLI from a subdirectory to the first live agent", async () => {
    const dir = directory("j/.muster-dev");
    using second = await spawnIdleProcess(`--config ${dir}/muster-2/muster.json`);
    await writeRunRecord(dir, 0, [process.pid, second.pid ?? 0]);
    const target = { url: `unix:${dir}/muster-2/muster.sock` };
    expect(await findTrialCluster(directory("j/docs"))).toMatchObject({ dir, target });
    second.kill();
    await once(second, "exit");
    expect(await findTrialCluster(directory("j"))).toBeNull();
  });

  test("is ignored by the CLI if it is another user's", async ({ skip }) => {
    skip(process.getuid?.() !== 0, "only root can change an owner");
    const dir = directory("k/.muster-dev");
    using agent = await spawnIdleProcess(`--config ${dir}/muster-1/muster.json`);
    await writeRunRecord(dir, 0, [agent.pid ?? 0]);
    chownSync(dir, 65_534, 65_534);
    expect(await findTrialCluster(directory("k"))).toBeNull();
  });

  test("fails if that run is still active", async () => {
    const other = await spawnIdleProcess("muster.js dev");
    const record = await writeRunRecord(directory("h"), other.pid ?? 0, []);
    await expect(record.takeOver(() => undefined)).rejects.toThrow(/already runs a cluster/);
    other.kill();
  });

  test("ignores a truncated run record", async () => {
    await loadCredentials(directory("i"));
    writeFileSync(join(directory("i"), "running.json"), '{"parent":');
    await new DevPidFile(directory("i")).takeOver(() => expect.unreachable());
  });
});
