import { writeFile } from "node:fs/promises";
import { join } from "node:path";

import { expect } from "vitest";

import { levelOfVersion, SUPPORTED_LEVEL } from "#shared/registry/rules-level.ts";
import { untilLevel } from "#test/e2e/upgrade/upgrade-helpers.ts";
import type { ApiResponse } from "#test/support/clients/http-client.ts";
import { MusterCommand } from "#test/support/clients/muster-command.ts";
import {
  AUTH,
  formCluster,
  MAIN,
  MUSTER,
  TestFleet,
  type AgentProcess,
} from "#test/support/fleet/agent-processes.ts";
import { ReleasedAgent, type ReleasedVersion } from "#test/support/fleet/released-agent.ts";

import type { TestObject } from "./test-object.ts";

/** Options for `vi.waitFor` and `expect.poll`. */
export const LONG = { timeout: 60_000, interval: 500 };

/** Four hosts of one release, so that three voters remain when one is drained. */
export class OldCluster implements AsyncDisposable {
  readonly version: string;
  readonly level: number;
  readonly #fleet: TestFleet;
  readonly #cli: string;
  readonly #stack: AsyncDisposableStack;

  private constructor(version: string, fleet: TestFleet, cli: string, stack: AsyncDisposableStack) {
    this.version = version;
    this.level = levelOfVersion(version);
    this.#fleet = fleet;
    this.#cli = cli;
    this.#stack = stack;
  }

  /** Unpacks a release, and starts nothing. The newest version is the checkout itself. */
  static async prepare(version: string): Promise<OldCluster> {
    await using stack = new AsyncDisposableStack();
    const { main, cli } =
      levelOfVersion(version) === SUPPORTED_LEVEL
        ? { main: MAIN, cli: MUSTER }
        : stack.use(await ReleasedAgent.unpack(version as ReleasedVersion));
    // Linux shares the CPU among sessions, and each workload has its own. Agents that share one would lose their leases.
    const fleet = stack.use(await TestFleet.create({ main, launcher: ["setsid"] }));
    for (let n = 1; n <= 4; n += 1) await fleet.add();
    return new OldCluster(version, fleet, cli, stack.move());
  }

  /** The directory that holds the hosts' directories. */
  get root(): string {
    return this.#fleet.root;
  }

  get hosts(): readonly [AgentProcess, AgentProcess, AgentProcess, AgentProcess] {
    return this.#fleet.agents as [AgentProcess, AgentProcess, AgentProcess, AgentProcess];
  }

  /** Starts the agents with the settings that the objects need, and forms the cluster. */
  async start(objects: readonly TestObject[]): Promise<void> {
    for (const host of this.hosts) {
      const lists = new Map<string, readonly object[]>();
      for (const { hostSettings } of objects)
        for (const [name, entries] of Object.entries((await hostSettings?.(host, this)) ?? {}))
          lists.set(name, [...(lists.get(name) ?? []), ...entries]);
      for (const [name, entries] of lists) host.env[name] = JSON.stringify(entries);
      if (this.level > 1) host.env["MUSTER_BALANCER_LISTEN"] = host.address;
    }
    await Promise.all(this.hosts.map((host) => host.start()));
    await formCluster(this.hosts);
    if (this.level === 1) return;
    await untilLevel(this.hosts, this.level);
    await this.runJob("PUT", "/2/modify", { ipolicy: { "vcpu-ratio": 100, "spindle-ratio": 100 } });
  }

  /** Runs a command, by default with the release's CLI, and returns its output. It must succeed. */
  async muster(line: string, cli = this.#cli): Promise<string> {
    const { code, out, err } = await new MusterCommand(this.hosts[0], cli).run(...line.split(" "));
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
