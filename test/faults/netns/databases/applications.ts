import { spawn } from "node:child_process";
import { mkdir, readdir, readFile, rm, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { createInterface } from "node:readline";

import { policiesWith } from "#shared/contract/scaling-group-policies.ts";
import type { Network } from "#test/faults/netns/network.ts";
import { untilJobSucceeds, type AgentProcess } from "#test/support/fleet/agent-processes.ts";

/**
 * `site` is a scaling group with a load balancer's health check, `worker` is a plain instance, and `pool` is
 * a group with an instance on each host, which is never fenced.
 */
const APPLICATIONS = ["site", "worker", "pool"] as const;
type Application = (typeof APPLICATIONS)[number];

const CLIENT_HOST = 100;

/** Web servers that the cluster runs. Each start leaves its address in a file, so no agent is asked for it. */
export class Applications {
  /** The times at which each application responded to the client. */
  readonly successesMs: Record<Application, number[]> = { site: [], worker: [], pool: [] };
  readonly #directory: string;

  constructor(directory: string) {
    this.#directory = directory;
  }

  /** Makes a host offer the applications. Call before its agent starts. */
  async offerOn(agent: AgentProcess): Promise<void> {
    const images = APPLICATIONS.map((name) => {
      const start = `echo "${agent.address}:$PORT $$" >${agent.name}.run; exec busybox httpd -f -p $PORT`;
      return { name, command: ["sh", "-c", `cd ${this.#pathOf(name)}; test -e broken && exit 1; ${start}`] };
    });
    agent.env["MUSTER_IMAGES"] = JSON.stringify(images);
    agent.env["MUSTER_BALANCER_LISTEN"] = agent.address;
    // The client calls the instances' private ports.
    agent.env["MUSTER_WORKLOAD_PORTS_FROM"] = agent.address.replace(/\d+$/, String(CLIENT_HOST));
    for (const name of APPLICATIONS) {
      await mkdir(this.#pathOf(name), { recursive: true });
      await writeFile(this.#pathOf(name, "index.html"), name);
    }
  }

  async create(agent: AgentProcess): Promise<void> {
    const policies = policiesWith({}, { port: 8080, healthPath: "/" });
    const manifest = {
      scaling_groups: {
        site: { image: "site", memory: "128M", size: 1, policies },
        pool: { image: "pool", memory: "128M", size: 3 },
      },
      instances: { worker: { image: "worker", memory: "128M", disk_template: "diskless" } },
    };
    const response = await agent.post("/muster/v1/manifest/apply", { manifest });
    await untilJobSucceeds(agent, response, 200);
  }

  /** Starts a client on a host of its own, which no fault affects. Returns the function that stops it. */
  async startClient(network: Network): Promise<() => void> {
    await network.addHost(CLIENT_HOST);
    const script = new URL("application-client.ts", import.meta.url).pathname;
    const [program, ...args] = [
      ...network.onHost(CLIENT_HOST),
      process.execPath,
      script,
      this.#directory,
      ...APPLICATIONS,
    ];
    const client = spawn(program, args, { stdio: ["ignore", "pipe", "inherit"] });
    createInterface(client.stdout).on("line", (name) =>
      this.successesMs[name as Application].push(Date.now()),
    );
    return () => void client.kill("SIGKILL");
  }

  /** Ends the application, and makes each new start fail. */
  async crash(name: Application): Promise<() => Promise<void>> {
    await writeFile(this.#pathOf(name, "broken"), "");
    await this.#signal(name, "SIGKILL");
    return () => rm(this.#pathOf(name, "broken"), { force: true });
  }

  /** Suspends the application, which only a health check can notice. */
  async hang(name: "site"): Promise<() => Promise<void>> {
    await this.#signal(name, "SIGSTOP");
    return () => this.#signal(name, "SIGCONT");
  }

  async #signal(name: Application, signal: NodeJS.Signals): Promise<void> {
    for (const file of await readdir(this.#pathOf(name))) {
      if (!file.endsWith(".run")) continue;
      const pid = Number((await readFile(this.#pathOf(name, file), "utf8")).split(" ")[1]);
      // The process may have exited, and its ID may have been reused.
      const command = await readFile(`/proc/${pid}/cmdline`, "utf8").catch(() => "");
      if (command.startsWith("busybox\0httpd")) process.kill(pid, signal);
    }
  }

  #pathOf(...parts: readonly string[]): string {
    return join(this.#directory, ...parts);
  }
}
