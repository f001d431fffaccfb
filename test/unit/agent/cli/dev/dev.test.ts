import { spawn } from "node:child_process";
import { once } from "node:events";
import {
  chmodSync,
  chownSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
  writeFileSync,
} from "node:fs";
import { createServer } from "node:http";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";

import { afterAll, describe, expect, test } from "vitest";

import { DevPidFile } from "#agent/cli/dev/agent-processes.ts";
import {
  requireFreePorts,
  DevClusterError,
  planDevAgents,
  loadCredentials,
  makeSocketDir,
  prepareDevAgent,
  requireNoForeignFiles,
  socketFlags,
  type DevAgent,
} from "#agent/cli/dev/agent-setup.ts";
import { readConfig } from "#agent/config/read-config-sources.ts";
import { freePorts } from "#test/support/fleet/free-port.ts";
import { findTrialCluster } from "#agent/cli/dev/find-cluster.ts";
import { writeInstructionFiles } from "#agent/cli/dev/instructions.ts";
import { listenOnUnixSocket } from "#agent/api/http/unix-socket.ts";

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

  test.each([80, 107, 200])(
    "only a private socket can bootstrap an agent whose own would have %i bytes",
    async (bytes) => {
      const dir = directory("b").padEnd(bytes - "/muster-1/muster.sock".length, "b");
      const options = { dir, agents: 1, basePort: 9443 };
      await using socketDir = await makeSocketDir(planDevAgents(options));
      const [agent] = planDevAgents(options, socketDir?.path) as [DevAgent];
      await prepareDevAgent(agent);
      await prepareDevAgent(agent); // Simulate a second start.
      expect(readConfig(["--config", agent.configFile, ...socketFlags(agent)], {})).toMatchObject({
        config: { name: "muster-1", dataDir: join(agent.dir, "data"), bootstrap: { socketOnly: true } },
      });
      expect(statSync(dirname(agent.socket)).mode & 0o777).toBe(0o700);
      expect(readFileSync(agent.configFile, "utf8").includes(agent.socket)).toBe(socketDir === null);
      await using server = createServer();
      await using _file = await listenOnUnixSocket(server, agent.socket);
    },
  );

  test.each(["curlrc", "ca.pem", "running.json", "muster-1/muster.json"])(
    "refuses to overwrite the user's %s",
    async (name) => {
      const dir = mkdtempSync(directory("own-"));
      const file = join(dir, name);
      mkdirSync(dirname(file), { recursive: true });
      writeFileSync(file, "mine");
      const prepare = async (): Promise<void> => {
        requireNoForeignFiles(dir, planDevAgents({ dir, agents: 1, basePort: 9443 }));
        await writeInstructionFiles(dir, await loadCredentials(dir));
      };
      await expect(prepare()).rejects.toThrow("would overwrite");
      expect(readFileSync(file, "utf8")).toBe("mine");
    },
  );

  test("rewrites its own curlrc after the directory has moved", async () => {
    const [from, to] = [directory("from"), directory("to")];
    const credentials = await loadCredentials(from);
    await writeInstructionFiles(from, credentials);
    renameSync(from, to);
    await writeInstructionFiles(to, credentials);
    expect(readFileSync(join(to, "curlrc"), "utf8")).toContain(join(to, "ca.pem"));
    expect(readdirSync(to).toSorted()).toEqual(["credentials.json", "curlrc", "example"]);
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
    mkdirSync(join(dir, "sockets"));
    const sockets = agents.map((_pid, index) => join(dir, `sockets/${index + 1}`));
    writeFileSync(join(dir, "running.json"), JSON.stringify({ parent, agents, sockets }));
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
    expect(readdirSync(dir)).toEqual(["credentials.json"]);
    await record.takeOver(() => expect.unreachable()); // No leftover agents remain.
  });

  test("leads the CLI from a subdirectory to the first live agent", async () => {
    const dir = directory("j/.muster-dev");
    using second = await spawnIdleProcess(`--config ${dir}/muster-2/muster.json`);
    await writeRunRecord(dir, 0, [process.pid, second.pid ?? 0]);
    const target = { url: `unix:${dir}/sockets/2` };
    expect(await findTrialCluster(directory("j/docs"))).toMatchObject({ dir, target });
    second.kill();
    await once(second, "exit");
    expect(await findTrialCluster(directory("j"))).toBeNull();
  });

  test.for([".", "sockets"])(
    "is ignored by the CLI if its directory %s is another user's",
    async (name, { skip }) => {
      skip(process.getuid?.() !== 0, "only root can change an owner");
      const dir = directory(`k${name}/.muster-dev`);
      using agent = await spawnIdleProcess(`--config ${dir}/muster-1/muster.json`);
      await writeRunRecord(dir, 0, [agent.pid ?? 0]);
      chownSync(join(dir, name), 65_534, 65_534);
      expect(await findTrialCluster(dirname(dir))).toBeNull();
    },
  );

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
