import { mkdtemp, readFile, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { expect } from "vitest";

import { LEVEL_KNOWN } from "#shared/registry/level.ts";
import { AUTH, formCluster, type AgentProcess } from "#test/support/agents.ts";

import type { Bed } from "./bed.ts";
import { untilAllAlive } from "./expectations.ts";
import { scenario } from "./scenario.ts";

// All hosts share one disk, on which the instance holds a file lock while it runs. A failure to acquire the lock means
// that the instance is running twice.

/** A three-host cluster running one instance. Disposal removes the instance and its files. */
class Farm implements AsyncDisposable {
  readonly agents: readonly AgentProcess[];
  readonly #folder: string;

  private constructor(agents: readonly AgentProcess[], folder: string) {
    this.agents = agents;
    this.#folder = folder;
  }

  static async begin(bed: Bed): Promise<Farm> {
    const folder = await mkdtemp(join(tmpdir(), "muster-farm-"));
    const program = `cd ${folder}; exec 9>>lock; flock -n 9 || echo two >>two; echo began >>began; exec sleep 100000`;
    const systems = JSON.stringify([{ name: "one", command: ["sh", "-c", program] }]);
    const agents: AgentProcess[] = [];
    for (let i = 0; i < 3; i += 1) {
      const agent = await bed.add();
      agent.env["MUSTER_SYSTEMS"] = systems;
      await agent.start();
      agents.push(agent);
    }
    await formCluster(agents);
    const [first] = agents as [AgentProcess];
    await first.until("there can be instances", async () => {
      return (await first.get("/muster/v1/status")).json?.cluster?.level === LEVEL_KNOWN;
    });
    const farm = new Farm(agents, folder);
    const wish = {
      __version__: 1,
      mode: "create",
      instance_name: "one",
      os_type: "one",
      disk_template: "diskless",
    };
    await first.until("the instance is made", async () => {
      const { status, json: id } = await first.post("/2/instances", { ...wish, disks: [], nics: [{}] });
      if (status !== 200) return false;
      await first.until("its job has ended", async () =>
        ["success", "error"].includes((await first.get(`/2/jobs/${String(id)}`)).json.status),
      );
      return (await first.get(`/2/jobs/${String(id)}`)).json.status === "success";
    });
    return farm;
  }

  /** Returns the instance's host according to the given agent, or null if the instance is not running. */
  async hostOf(asked: AgentProcess): Promise<AgentProcess | null> {
    const { json } = await asked.get("/2/instances/one");
    return json?.status === "running" ? (this.agents.find(({ name }) => name === json.pnode) ?? null) : null;
  }

  async found(asked: AgentProcess): Promise<AgentProcess> {
    let host: AgentProcess | null = null;
    await asked.until("the instance runs", async () => (host = await this.hostOf(asked)) !== null);
    return host as unknown as AgentProcess;
  }

  async expectOnce(starts: number): Promise<void> {
    const read = (name: string) => readFile(join(this.#folder, name), "utf8").catch(() => "");
    expect(await read("two"), "two ran at the same moment").toBe("");
    expect(await read("began")).toBe("began\n".repeat(starts));
  }

  async [Symbol.asyncDispose](): Promise<void> {
    const [first] = this.agents as [AgentProcess];
    await first.call("/2/instances/one", { method: "DELETE", auth: AUTH });
    await first.until("it is gone", async () => (await first.get("/2/instances/one")).status === 404);
    await rm(this.#folder, { recursive: true });
  }
}

scenario("an instance on a partitioned host restarts elsewhere and never runs twice", "long", async (bed) => {
  await using farm = await Farm.begin(bed);
  const load = await bed.startLoad({ writers: 1, pauseMs: 150 });
  const lonely = await farm.found(farm.agents[0] as AgentProcess);
  const majority = bed.others(lonely);
  await bed.network.cut(bed.hosts(lonely), bed.hosts(...majority));
  const [asked] = majority as [AgentProcess];
  await asked.until("it runs elsewhere", async () => ![null, lonely].includes(await farm.hostOf(asked)));
  await farm.expectOnce(2);
  await bed.network.heal();
  await untilAllAlive(farm.agents);
  await load.untilMore(10, [lonely]);
  expect(await farm.found(lonely)).toBe(await farm.found(asked));
  await farm.expectOnce(2);
});

scenario(
  "an instance whose agent is suspended restarts elsewhere and never runs twice",
  "long",
  async (bed) => {
    await using farm = await Farm.begin(bed);
    const load = await bed.startLoad({ writers: 1, pauseMs: 150 });
    const frozen = await farm.found(farm.agents[0] as AgentProcess);
    const [asked] = bed.others(frozen) as [AgentProcess];
    frozen.signal("SIGSTOP");
    await asked.until("it runs elsewhere", async () => ![null, frozen].includes(await farm.hostOf(asked)));
    await farm.expectOnce(2);
    frozen.signal("SIGCONT");
    await untilAllAlive(farm.agents);
    await load.untilMore(10, [frozen]);
    expect(await farm.found(frozen)).toBe(await farm.found(asked));
    await farm.expectOnce(2);
  },
);
