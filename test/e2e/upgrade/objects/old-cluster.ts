import { writeFile } from "node:fs/promises";
import { join } from "node:path";

import { expect } from "vitest";

import { isOlder } from "#shared/lib/compare-versions.ts";
import { SUPPORTED_LEVEL } from "#shared/registry/rules-level.ts";
import { untilClusterHealthy } from "#test/e2e/cluster/cluster-helpers.ts";
import { untilLevel } from "#test/e2e/upgrade/upgrade-helpers.ts";
import type { ApiResponse } from "#test/support/clients/http-client.ts";
import { MusterCommand } from "#test/support/clients/muster-command.ts";
import {
  AUTH,
  formCluster,
  leaderOf,
  TestFleet,
  type AgentProcess,
} from "#test/support/fleet/agent-processes.ts";

import { CHECKOUT, nameIn, releaseOf, type Release } from "./releases.ts";
import type { TestObject } from "./test-object.ts";

/** Options for `vi.waitFor` and `expect.poll`. */
export const LONG = { timeout: 120_000, interval: 500 };

/** Linux shares the CPU among sessions, and each workload has its own. Agents that share one would lose their leases. */
const FLEET = { launcher: ["setsid"] };

type Environment = Readonly<Record<string, string>>;

/** At least four hosts of one release, so that three voters remain when one is drained. */
export class OldCluster implements AsyncDisposable {
  /** The version that created the cluster. */
  readonly origin: string;
  readonly #fleet: TestFleet;
  readonly #stack: AsyncDisposableStack;
  #release: Release;

  private constructor(origin: string, release: Release, fleet: TestFleet, stack: AsyncDisposableStack) {
    this.origin = origin;
    this.#release = release;
    this.#fleet = fleet;
    this.#stack = stack;
  }

  /**
   * Fetches a release, and starts nothing.
   *
   * @param fleet The number of a fixed fleet. By default, the directory and the addresses are random.
   */
  static async prepare(version: string, { fleet: number = 0, origin = version } = {}): Promise<OldCluster> {
    await using stack = new AsyncDisposableStack();
    const release = await releaseOf(version, stack);
    const fleet = stack.use(
      await (number === 0 ? TestFleet.create(FLEET) : TestFleet.createFixed(number, FLEET)),
    );
    return new OldCluster(origin, release, fleet, stack.move());
  }

  get version(): string {
    return this.#release.version;
  }

  /** The rules level of `version`. */
  get level(): number {
    return this.version === CHECKOUT ? SUPPORTED_LEVEL : Number(this.version.split(".")[1]);
  }

  /** The directory that holds the hosts' directories. */
  get root(): string {
    return this.#fleet.root;
  }

  get hosts(): readonly [AgentProcess, AgentProcess, AgentProcess, AgentProcess, ...AgentProcess[]] {
    return this.#fleet.agents as [AgentProcess, AgentProcess, AgentProcess, AgentProcess];
  }

  /** Adds a host, and does not start it. */
  async add(env: Environment): Promise<AgentProcess> {
    const host = await this.#fleet.add(env);
    host.main = this.#release.main;
    if (!isOlder(this.version, "0.2.0")) host.env["MUSTER_BALANCER_LISTEN"] = host.address;
    return host;
  }

  /** Starts the agents with the settings that the objects need, and forms the cluster. */
  async start(objects: readonly TestObject[], env: Environment): Promise<void> {
    for (let n = 1; n <= 4; n += 1) {
      const host = await this.add(env);
      const lists = new Map<string, readonly object[]>();
      for (const { hostSettings } of objects)
        for (const [name, entries] of Object.entries((await hostSettings?.(host, this)) ?? {}))
          lists.set(name, [...(lists.get(name) ?? []), ...entries]);
      for (const [name, entries] of lists) host.env[nameIn(this.version, name)] = JSON.stringify(entries);
    }
    await Promise.all(this.hosts.map((host) => host.start()));
    await formCluster(this.hosts);
    if (this.level === 1) return;
    await untilLevel(this.hosts, this.level);
    await this.runJob("PUT", "/2/modify", { ipolicy: { "vcpu-ratio": 100, "spindle-ratio": 100 } });
  }

  /** Joins one more host, which has the others' settings except their lists. */
  async join(env: Environment): Promise<void> {
    const shared = Object.entries(this.hosts[0].env).filter(([, value]) => !value.startsWith("["));
    const host = await this.add({ ...Object.fromEntries(shared), ...env });
    await host.start();
    expect((await host.join([this.hosts[0]])).status).toBe(200);
    await host.untilState("completed");
    await untilClusterHealthy(host, this.hosts.length);
  }

  /**
   * Replaces the agents as the manual says: one at a time, and the leader last.
   *
   * @param afterEach Runs when a host has been upgraded. The cluster's version and CLI are still the old ones.
   */
  async upgrade(
    version: string,
    afterEach?: (upgraded: readonly AgentProcess[]) => Promise<void>,
  ): Promise<void> {
    const release = await releaseOf(version, this.#stack);
    const leader = await leaderOf(this.hosts);
    const order = [...this.hosts.filter((one) => one !== leader).toReversed(), leader];
    for (const [at, host] of order.entries()) {
      await host.stop();
      const logged = host.output.length;
      host.main = release.main;
      await host.start();
      // The package's installation waits for this too.
      await host.until("is ready", async () => host.output.slice(logged).includes("agent is ready"));
      await untilClusterHealthy(host, order.length);
      await afterEach?.(order.slice(0, at + 1));
    }
    this.#release = release;
    await untilLevel(this.hosts, this.level);
  }

  /** Path of the CLI of `version`. */
  get cli(): string {
    return this.#release.cli;
  }

  /** Runs a command, and returns its output. It must succeed. */
  async muster(line: string, { cli = this.cli, host = this.hosts[0] } = {}): Promise<string> {
    const words = line.split(" ").map((word) => nameIn(this.version, word));
    const { code, out, err } = await new MusterCommand(host, cli).run(...words);
    expect(code, `muster ${line}: ${out}${err}`).toBe(0);
    return out;
  }

  /** Sends a request, which must succeed, and returns the response's body. */
  async request(method: string, path: string, body?: unknown): Promise<ApiResponse["json"]> {
    const { status, text, json } = await this.hosts[0].call(path, { method, auth: AUTH, body });
    expect(status, `${method} ${path}: ${text}`).toBeLessThan(300);
    return json;
  }

  /** Sends a request to the Ganeti API, and waits until its job has succeeded. */
  async runJob(method: string, path: string, body?: unknown): Promise<void> {
    const job = `/2/jobs/${await this.request(method, path, body)}`;
    await expect.poll(async () => (await this.request("GET", job)).end_ts, LONG).toBeTruthy();
    const { status, opresult } = await this.request("GET", job);
    expect(status, `${method} ${path}: ${JSON.stringify(opresult)}`).toBe("success");
  }

  /** Writes a private file, and returns its path. */
  async writeFile(name: string, content: string): Promise<string> {
    await writeFile(join(this.root, name), content, { mode: 0o600 });
    return join(this.root, name);
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#stack.disposeAsync();
  }
}
