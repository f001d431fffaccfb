import { readdir } from "node:fs/promises";
import { join } from "node:path";

import type { Privileged } from "#agent/host/supervision/root-helper-client.ts";
import type { Supervisor } from "#agent/host/supervision/supervisor.ts";
import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import { CONFIG_FILE, type Bind } from "#shared/scaling-groups/haproxy/config.ts";
import { poolOfPort } from "#shared/scaling-groups/haproxy/port-frontends.ts";
import type { Slot } from "#shared/scaling-groups/haproxy/replies.ts";
import { PLAIN_UUID } from "#shared/registry/records/shared-field-schemas.ts";
import { askCurrentWorker, findWorkers, type BusySlots, type Worker } from "./haproxy-sockets.ts";

// Up to 0.5.0, a host ran an HAProxy for each group's port, for each address, and for `https`. Their directories are
// named by the group's ID, `address-PORT` and `https`.

/** The directory of the host's one HAProxy, beside theirs. */
export const OWN_KEY = "host";
export const FORMER_HTTPS_KEY = "https";
const FORMER_POOL = "nodes";
/** Lets TCP handshakes finish. A held client repeats its SYN after a second. */
const HANDSHAKES_MS = 300;
const STOP_TIMEOUT_MS = 2000;

interface Deps {
  readonly supervisor: Pick<Supervisor, "activityOf" | "end" | "signalSoftStop">;
  readonly privileged: Privileged | null;
  readonly clock: Pick<Clock, "sleep">;
  readonly log: Log;
}

/** A former load balancer that still has its port. */
export interface FormerBalancer {
  readonly key: string;
  readonly binds: readonly Bind[];
  readonly slots: readonly Slot[];
  readonly worker: Worker;
}

/** Takes the ports from the load balancers of earlier versions, and removes those once their connections have ended. */
export class FormerBalancers {
  readonly #deps: Deps;
  readonly #directory: string;
  readonly #keys = new Set<string>();

  constructor(deps: Deps, options: { readonly directory: string }) {
    this.#deps = deps;
    this.#directory = options.directory;
  }

  async find(): Promise<void> {
    const names = await readdir(this.#directory).catch(() => []);
    for (const key of names) if (key !== OWN_KEY && PLAIN_UUID.test(key)) this.#keys.add(key);
  }

  get exist(): boolean {
    return this.#keys.size > 0;
  }

  /** Whether the former `https` may still pass requests to its groups' addresses. */
  get hasHttps(): boolean {
    return this.#keys.has(FORMER_HTTPS_KEY);
  }

  /** Returns those that have not been replaced yet, and removes those that have exited. */
  async listening(): Promise<readonly FormerBalancer[]> {
    const found: FormerBalancer[] = [];
    for (const key of this.#keys) {
      const directory = join(this.#directory, key);
      const [worker] = (await askCurrentWorker(directory)) === null ? [] : await findWorkers(directory);
      if (worker !== undefined)
        found.push({ key, worker, binds: await bindsIn(directory), slots: await slotsOf(key, worker) });
      else if ((await this.#deps.supervisor.activityOf(directory)) === null) await this.#remove(key);
    }
    return found;
  }

  /**
   * Has `listen` open their ports, and lets them finish their connections. They keep the ports if it rejects.
   *
   * Processes of one user can share a port. Isolated ones cannot, so new connections are held while no process listens.
   */
  async handOver(all: readonly FormerBalancer[], listen: () => Promise<void>): Promise<void> {
    const { privileged, clock, log } = this.#deps;
    const hold = (units: readonly string[]) =>
      privileged?.({ do: "hold", units }).catch((err: unknown) =>
        log.warn({ err }, "cannot hold new connections"),
      );
    const sendAll = (command: string) => Promise.all(all.map(({ worker }) => worker.send([command])));
    if (privileged === null) await listen();
    else
      try {
        await hold(all.map(({ key }) => `balancer-${key}`));
        await clock.sleep(HANDSHAKES_MS);
        await sendAll("disable frontend clients");
        await listen();
      } catch (error) {
        await sendAll("enable frontend clients");
        throw error;
      } finally {
        await hold([]);
      }
    await this.retire(all);
    log.info({ count: all.length }, "replaced the load balancers of an earlier version");
  }

  /** Has them close their ports, and exit once their connections have ended. */
  async retire(all: readonly FormerBalancer[]): Promise<void> {
    await Promise.all(all.map(({ key }) => this.#deps.supervisor.signalSoftStop(join(this.#directory, key))));
  }

  /** Returns their workers, each with those matching slots to which it may send requests until it exits. */
  async busySlots(matches: (slot: Slot) => boolean): Promise<readonly BusySlots[]> {
    const found: BusySlots[] = [];
    for (const key of this.#keys)
      for (const worker of await findWorkers(join(this.#directory, key))) {
        const slots = (await slotsOf(key, worker)).filter((slot) => slot.isOpen && matches(slot));
        found.push({ worker, slots: slots.map((slot) => ({ ...slot, pool: FORMER_POOL })) });
      }
    return found;
  }

  async #remove(key: string): Promise<void> {
    const directory = join(this.#directory, key);
    await this.#deps.supervisor.end(directory, { timeoutMs: STOP_TIMEOUT_MS });
    await WorkloadPath.entry(directory).remove();
    this.#keys.delete(key);
  }
}

async function bindsIn(directory: string): Promise<readonly Bind[]> {
  const config = await new WorkloadPath(directory).below(CONFIG_FILE).readText();
  const [, address, port] = /^ +bind \[?([^\s\]]+)\]?:(\d+)/m.exec(config) ?? [];
  return address === undefined ? [] : [{ address, port: Number(port) }];
}

/** Returns a worker's slots under the name of the pool that takes their place. */
async function slotsOf(key: string, worker: Worker): Promise<readonly Slot[]> {
  if (key === FORMER_HTTPS_KEY) return [];
  const pool = key.startsWith("address-") ? key : poolOfPort(key);
  return (await worker.slots()).flatMap((slot) => (slot.pool === FORMER_POOL ? { ...slot, pool } : []));
}
