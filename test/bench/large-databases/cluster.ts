import { execFile } from "node:child_process";
import { copyFile, mkdtemp, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { promisify } from "node:util";

import { outputLogPath } from "#agent/host/supervision/output-log.ts";
import type { DatabaseAccess } from "#shared/contract/databases.ts";
import { peakMegabytes } from "#test/bench/process-stats.ts";
import {
  formCluster,
  killProcessesUnder,
  type AgentProcess,
  type TestFleet,
} from "#test/support/fleet/agent-processes.ts";
import type { Endpoint } from "./datasets.ts";
import { STEP_MS_MAX, until } from "./wait.ts";

const NAME = "shop";

/** Three hosts with one database, as its operator sees them. */
export class Cluster {
  readonly agents: readonly AgentProcess[];
  #peakMb = 0;

  private constructor(agents: readonly AgentProcess[]) {
    this.agents = agents;
  }

  static async start(fleet: TestFleet): Promise<Cluster> {
    // A scheduled backup would fall into some other step.
    const agents = await Promise.all(
      [1, 2, 3].map(() => fleet.add({ MUSTER_DATABASE_BACKUP_INTERVAL_H: "0" })),
    );
    await Promise.all(agents.map((agent) => agent.start()));
    await formCluster(agents);
    return new Cluster(agents);
  }

  /** Runs `muster databases COMMAND shop`, and returns its output. */
  async run(command: string, ...args: readonly string[]): Promise<string> {
    const { main, socketPath } = this.#agent;
    const argv = [
      join(dirname(main), "muster.js"),
      "databases",
      command,
      NAME,
      ...args,
      "--url",
      `unix:${socketPath}`,
    ];
    return (await promisify(execFile)(process.execPath, argv, { timeout: STEP_MS_MAX })).stdout;
  }

  /** Returns the database's proxy port on each host. */
  async endpoints(): Promise<readonly Endpoint[]> {
    const { port, user, password } = await this.#access();
    const login = { name: user ?? "", password: password ?? "" };
    return this.agents.map(({ address }) => ({ address: `${address}:${port}`, login }));
  }

  async primaryHost(): Promise<AgentProcess> {
    const [primary] = (await this.#access()).nodes;
    return this.agents.find(({ name }) => name === primary?.host) as AgentProcess;
  }

  /** Waits until this many replicas, including the primary, have all data. */
  untilReady(count: number): Promise<void> {
    return until(`${count} replicas are ready`, async () => {
      const { nodes } = await this.#access();
      return (
        nodes.filter(({ state, sync }) => state === "writes" || (state === "follows" && !sync)).length ===
        count
      );
    });
  }

  /** Kills all processes of these hosts. Unlike in a real power cut, the page cache survives. */
  async powerOff(agents: readonly AgentProcess[]): Promise<void> {
    this.peakAgentMegabytes();
    await Promise.all(agents.map((agent) => agent.stop("SIGKILL")));
    await Promise.all(agents.map(({ dir }) => killProcessesUnder(dir)));
  }

  /** Returns the highest resident memory of any agent so far. */
  peakAgentMegabytes(): number {
    const peaks = this.agents.filter(({ running }) => running).map(({ pid }) => peakMegabytes(pid));
    return (this.#peakMb = Math.max(this.#peakMb, ...peaks));
  }

  /** Prints the database's status, and copies the logs to a directory that outlives the benchmark. */
  async diagnose(): Promise<void> {
    console.error(await this.run("show").catch(String));
    const directory = await mkdtemp(join(tmpdir(), "muster-bench-logs-"));
    for (const { name, dir, output } of this.agents) {
      await writeFile(join(directory, `${name}.log`), output);
      // A host may have no replica yet.
      await copyFile(
        outputLogPath(join(dir, "databases", NAME)),
        join(directory, `${name}-${NAME}.log`),
      ).catch(() => {});
    }
    console.error(`The logs of the agents and replicas are in ${directory}`);
  }

  get #agent(): AgentProcess {
    const agent = this.agents.find(({ running }) => running);
    if (agent === undefined) throw new Error("no agent is running");
    return agent;
  }

  async #access(): Promise<DatabaseAccess> {
    return (await this.#agent.get(`/muster/v1/databases/sets/${NAME}`)).json as DatabaseAccess;
  }
}
