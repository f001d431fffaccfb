import { mkdtemp, readFile, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { expect } from "vitest";

import { AUTH, formCluster, type AgentProcess } from "#test/support/fleet/agent-processes.ts";

import type { NetnsHarness } from "./harness.ts";
import { untilAllAlive } from "./expectations.ts";
import { scenario } from "./scenario.ts";

// All hosts share one disk, on which the instance holds a file lock while it runs. A failure to acquire the lock means
// that the instance is running twice.

/** A three-host cluster running one instance. Disposal removes the instance and its files. */
class InstanceFixture implements AsyncDisposable {
  readonly agents: readonly AgentProcess[];
  readonly #directory: string;

  private constructor(agents: readonly AgentProcess[], directory: string) {
    this.agents = agents;
    this.#directory = directory;
  }

  static async start(harness: NetnsHarness): Promise<InstanceFixture> {
    const directory = await mkdtemp(join(tmpdir(), "muster-farm-"));
    const program = `cd ${directory}; exec 9>>lock; flock -n 9 || echo two >>two; echo began >>began; exec sleep 100000`;
    const images = JSON.stringify([{ name: "one", command: ["sh", "-c", program] }]);
    const agents: AgentProcess[] = [];
    for (let i = 0; i < 3; i += 1) {
      const agent = await harness.add();
      agent.env["MUSTER_IMAGES"] = images;
      await agent.start();
      agents.push(agent);
    }
    await formCluster(agents);
    const [first] = agents as [AgentProcess];
    const fixture = new InstanceFixture(agents, directory);
    const spec = {
      __version__: 1,
      mode: "create",
      instance_name: "one",
      os_type: "one",
      disk_template: "diskless",
    };
    await first.until("the instance is made", async () => {
      const { status, json: id } = await first.post("/2/instances", { ...spec, disks: [], nics: [{}] });
      if (status !== 200) return false;
      await first.until("its job has ended", async () =>
        ["success", "error"].includes((await first.get(`/2/jobs/${String(id)}`)).json.status),
      );
      return (await first.get(`/2/jobs/${String(id)}`)).json.status === "success";
    });
    return fixture;
  }

  /** Returns the instance's host according to the given agent, or null if the instance is not running. */
  async hostOf(observer: AgentProcess): Promise<AgentProcess | null> {
    const { json } = await observer.get("/2/instances/one");
    return json?.status === "running" ? (this.agents.find(({ name }) => name === json.pnode) ?? null) : null;
  }

  async waitForHost(observer: AgentProcess): Promise<AgentProcess> {
    let host: AgentProcess | null = null;
    await observer.until("the instance runs", async () => (host = await this.hostOf(observer)) !== null);
    return host as unknown as AgentProcess;
  }

  async expectExclusiveStarts(starts: number): Promise<void> {
    const read = (name: string) => readFile(join(this.#directory, name), "utf8").catch(() => "");
    expect(await read("two"), "two ran at the same moment").toBe("");
    expect(await read("began")).toBe("began\n".repeat(starts));
  }

  async [Symbol.asyncDispose](): Promise<void> {
    const [first] = this.agents as [AgentProcess];
    await first.call("/2/instances/one", { method: "DELETE", auth: AUTH });
    await first.until("it is gone", async () => (await first.get("/2/instances/one")).status === 404);
    await rm(this.#directory, { recursive: true });
  }
}

scenario(
  "an instance on a partitioned host restarts elsewhere and never runs twice",
  "long",
  async (harness) => {
    await using fixture = await InstanceFixture.start(harness);
    const load = await harness.startLoad({ writers: 1, pauseMs: 150 });
    const isolated = await fixture.waitForHost(fixture.agents[0] as AgentProcess);
    const majority = harness.others(isolated);
    await harness.network.cut(harness.hosts(isolated), harness.hosts(...majority));
    const [observer] = majority as [AgentProcess];
    await observer.until(
      "it runs elsewhere",
      async () => ![null, isolated].includes(await fixture.hostOf(observer)),
    );
    await fixture.expectExclusiveStarts(2);
    await harness.network.heal();
    await untilAllAlive(fixture.agents);
    await load.untilMore(10, [isolated]);
    expect(await fixture.waitForHost(isolated)).toBe(await fixture.waitForHost(observer));
    await fixture.expectExclusiveStarts(2);
  },
);

scenario(
  "an instance whose agent is suspended restarts elsewhere and never runs twice",
  "long",
  async (harness) => {
    await using fixture = await InstanceFixture.start(harness);
    const load = await harness.startLoad({ writers: 1, pauseMs: 150 });
    const frozen = await fixture.waitForHost(fixture.agents[0] as AgentProcess);
    const [observer] = harness.others(frozen) as [AgentProcess];
    frozen.signal("SIGSTOP");
    await observer.until(
      "it runs elsewhere",
      async () => ![null, frozen].includes(await fixture.hostOf(observer)),
    );
    await fixture.expectExclusiveStarts(2);
    frozen.signal("SIGCONT");
    await untilAllAlive(fixture.agents);
    await load.untilMore(10, [frozen]);
    expect(await fixture.waitForHost(frozen)).toBe(await fixture.waitForHost(observer));
    await fixture.expectExclusiveStarts(2);
  },
);
