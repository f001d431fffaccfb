import { expect } from "vitest";

import type { SystemdHosts } from "./hosts.ts";
import { NAMES } from "./wait-for-members.ts";

export const SITE_APP = new URL("../../support/instances/site-app.py", import.meta.url).pathname;
export const SITE_IMAGE = "{ file: site-app.py, command: [python3, /run/image/site-app.py, serve] }";
const REQUESTS_PER_STEP = 300;

/** Clients on `h1` of the hosts' load balancers. They trust /srv/ca.pem. */
export class SiteClients {
  /** The hosts that the clients use. */
  names: readonly string[] = NAMES;
  readonly #hosts: SystemdHosts;

  constructor(hosts: SystemdHosts) {
    this.#hosts = hosts;
  }

  /**
   * Replaces the clients that send requests.
   * @param method The load balancer repeats no POST, so that each failure shows.
   * @param targets Each a site's name or a port, a slash, and a path.
   */
  async sendRequests(method: "GET" | "POST", ...targets: readonly string[]): Promise<void> {
    await this.#hosts.run("h1", "systemctl stop 'client-statuses-*'");
    await this.#start("statuses", `${method} ${this.names.join(",")} ${targets.join(" ")}`);
    await this.#untilMore("statuses", REQUESTS_PER_STEP);
  }

  async openWebSockets(target: string): Promise<void> {
    for (const host of this.names) await this.#start(`websocket-${host}`, `websocket ${host} ${target}`);
    await this.expectOpenWebSockets();
  }

  async expectOpenWebSockets(): Promise<void> {
    for (const host of this.names) await this.#untilMore(`websocket-${host}`, 2);
  }

  async closeWebSockets(): Promise<void> {
    await this.#hosts.run("h1", "systemctl stop 'client-websocket-*'");
  }

  async expectNoFailure(): Promise<void> {
    await this.#untilMore("statuses", REQUESTS_PER_STEP);
    expect(await this.#hosts.run("h1", "sort /srv/statuses | uniq -c")).toMatch(/^ *\d+ 200\n$/);
  }

  async #start(file: string, rest: string): Promise<void> {
    const unit = `--quiet --unit client-${file}-$RANDOM -p StandardOutput=append:/srv/${file}`;
    await this.#hosts.run("h1", `touch /srv/${file}; systemd-run ${unit} python3 /srv/site-app.py ${rest}`);
  }

  async #untilMore(file: string, lines: number): Promise<void> {
    const count = `$(wc -l </srv/${file})`;
    const wait = `n=${count}; until [ ${count} -ge $((n + ${lines})) ]; do sleep 0.1; done`;
    await this.#hosts.run("h1", `timeout 90 bash -c '${wait}' || { tail /srv/${file}; false; }`);
  }
}
