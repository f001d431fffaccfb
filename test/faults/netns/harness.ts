import { mkdir, mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { AgentProcess, formCluster } from "#test/support/fleet/agent-processes.ts";
import type { Prng } from "#shared/lib/prng.ts";

import { run } from "./run-command.ts";
import { PREFIX } from "./cleanup.ts";
import { Load, type LoadOptions } from "./load-generator.ts";
import { Network } from "./network.ts";

const API_PORT = 9443;
const MESH_PORT = 9500;
/** Starting an agent takes one CPU second, so many concurrent starts would all time out. */
const STARTS_AT_ONCE = 4;

/** Hosts on an isolated network, each with an agent, and clients that write through all agents. */
export class NetnsHarness implements AsyncDisposable {
  readonly agents: AgentProcess[] = [];
  readonly network: Network;
  readonly random: Prng;
  readonly #root: string;
  readonly #mounts: string[] = [];
  #load: Load | null = null;

  private constructor(options: { root: string; network: Network; random: Prng }) {
    this.#root = options.root;
    this.network = options.network;
    this.random = options.random;
  }

  static async create(random: Prng): Promise<NetnsHarness> {
    const root = await mkdtemp(join(tmpdir(), `${PREFIX}${process.pid}-`));
    const network = new Network();
    await network.start();
    return new NetnsHarness({ root, network, random });
  }

  /** Adds a host without starting its agent. With `diskMiB`, the host gets its own tmpfs of that size. */
  async add({ diskMiB }: { diskMiB?: number } = {}): Promise<AgentProcess> {
    const host = this.agents.length + 1;
    await this.network.addHost(host);
    const name = `host-${host}`;
    if (diskMiB !== undefined) {
      await mkdir(join(this.#root, name));
      await run("mount", "-t", "tmpfs", "-o", `size=${diskMiB}m`, "none", join(this.#root, name));
      this.#mounts.push(join(this.#root, name));
    }
    const agent = new AgentProcess({
      name,
      address: this.network.addressOf(host),
      dir: join(this.#root, name),
      apiPort: API_PORT,
      meshPort: MESH_PORT,
      launcher: this.network.onHost(host),
    });
    this.agents.push(agent);
    return agent;
  }

  /** Adds `size` hosts and starts their agents without bootstrapping them. */
  async startAgents(size: number, disk: { diskMiB?: number } = {}): Promise<AgentProcess[]> {
    const added: AgentProcess[] = [];
    for (let i = 0; i < size; i += 1) added.push(await this.add(disk));
    for (let i = 0; i < size; i += STARTS_AT_ONCE) {
      await Promise.all(added.slice(i, i + STARTS_AT_ONCE).map((agent) => agent.start()));
    }
    return added;
  }

  /** Starts `size` hosts and forms a cluster from them. */
  async startCluster(size: number, disk: { diskMiB?: number } = {}): Promise<AgentProcess[]> {
    const agents = await this.startAgents(size, disk);
    await formCluster(agents);
    return agents;
  }

  /** Starts client load on all current agents, once per harness. Resolves when the first writes are acknowledged. */
  async startLoad(options: LoadOptions = {}): Promise<Load> {
    if (this.#load !== null) throw new Error("one load is enough");
    this.#load = new Load([...this.agents], options);
    this.#load.start();
    await this.#load.untilMore(20);
    return this.#load;
  }

  get load(): Load | null {
    return this.#load;
  }

  others(agent: AgentProcess): AgentProcess[] {
    return this.agents.filter((other) => other !== agent);
  }

  anyOf(agents: readonly AgentProcess[]): AgentProcess {
    return this.random.pick(agents);
  }

  /** Returns the agents' host numbers in the test network. */
  hosts(...agents: readonly AgentProcess[]): number[] {
    return agents.map((agent) => this.agents.indexOf(agent) + 1);
  }

  /** Changes the address of a stopped agent's host to 10.77.0.`last`. */
  async move(agent: AgentProcess, last: number): Promise<void> {
    const [host = 0] = this.hosts(agent);
    await this.network.move(host, last);
    agent.address = this.network.addressOf(host);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all(this.agents.map((agent) => agent.stop("SIGKILL")));
    await this.#load?.stop();
    await this.network[Symbol.asyncDispose]();
    for (const mount of this.#mounts) await run("umount", "--lazy", mount);
    await rm(this.#root, { recursive: true, force: true });
  }
}
