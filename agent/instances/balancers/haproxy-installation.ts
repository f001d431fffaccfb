import { hasProgram, watchProgram } from "#agent/host/programs/find-program.ts";
import { HAPROXY_PROGRAM } from "#shared/scaling-groups/haproxy/config.ts";

/** Knows whether HAProxy is installed. Once found, it stays so: an upgrade of its package must stop no load balancer. */
export class HaproxyInstallation {
  #isFound = false;

  get isFound(): boolean {
    return this.#isFound;
  }

  async #probe(): Promise<void> {
    if (!this.#isFound && (await hasProgram(HAPROXY_PROGRAM))) this.#isFound = true;
  }

  /** Probes now, and calls back after probing again whenever the program's file changes. */
  async watch(listener: () => void): Promise<Disposable> {
    const watcher = watchProgram(HAPROXY_PROGRAM, () => void this.#probe().then(listener));
    await this.#probe();
    return watcher;
  }
}
