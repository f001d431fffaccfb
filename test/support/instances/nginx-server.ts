import { spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { mkdir, writeFile } from "node:fs/promises";
import { join } from "node:path";

import type { ServiceCluster } from "#shared/contract/services.ts";
import type { AgentProcess } from "#test/support/fleet/agent-processes.ts";

/** An nginx server that its host's agent monitors as part of the service cluster `web`. */
export class WebServer {
  readonly url: string;
  readonly #dir: string;
  readonly #launcher: readonly string[];
  #child: ChildProcess | null = null;

  /** @param launcher Command prefix that runs nginx on a test host. Empty to run it directly. */
  constructor(dir: string, address: string, launcher: readonly string[] = []) {
    this.#dir = dir;
    this.url = `http://${address}/`;
    this.#launcher = launcher;
  }

  /** The value of the agent's `services` setting that declares this server. */
  get servicesSetting(): string {
    const check = { http: this.url, timeout_s: 1 };
    return JSON.stringify([{ binary: "nginx", cluster: "web", check, interval_s: 1 }]);
  }

  /** @param server The directives of nginx's `server` block. */
  async start(server = `listen ${new URL(this.url).host}; return 200 well;`): Promise<void> {
    await mkdir(join(this.#dir, "logs"), { recursive: true });
    const directories = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
      .map((name) => `${name}_temp_path ${this.#dir}/${name};`)
      .join(" ");
    const config = `daemon off; worker_processes 1; pid ${this.#dir}/pid; error_log stderr;
      events {} http { access_log off; ${directories} server { ${server} } }`;
    await writeFile(join(this.#dir, "nginx.conf"), config);
    const run = ["nginx", "-p", this.#dir, "-e", "stderr", "-c", join(this.#dir, "nginx.conf")];
    const [program, ...args] = [...this.#launcher, ...run] as [string];
    this.#child = spawn(program, args, { detached: true, stdio: "ignore" });
    await once(this.#child, "spawn");
  }

  /** Sends the signal to all nginx processes. */
  signal(signal: NodeJS.Signals): void {
    const pid = this.#child?.pid;
    try {
      if (pid !== undefined) process.kill(-pid, signal);
    } catch {
      // The processes have already exited.
    }
  }
}

/**
 * Waits until the agent reports `down` of the three web servers as down. The service cluster stays up while one server
 * is up.
 */
export async function untilDown(agent: AgentProcess, down: number): Promise<void> {
  await agent.until(`${down} web servers are down`, async () => {
    const { json } = await agent.get("/muster/v1/service-clusters");
    const web = (json?.clusters as ServiceCluster[] | undefined)?.find(({ name }) => name === "web");
    return web?.num_hosts === 3 && web.num_down_hosts === down && web.state === "up";
  });
}
