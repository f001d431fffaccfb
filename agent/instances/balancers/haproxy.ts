import { connect } from "node:net";
import { basename, join } from "node:path";

import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import { makeDirectory } from "#agent/lib/files/make-directory.ts";
import { writeFileAtomic } from "#agent/lib/files/atomic-write.ts";
import { readOutputTail } from "#agent/host/supervision/output-log.ts";
import type { Supervisor } from "#agent/host/supervision/supervisor.ts";
import type { Backend } from "#shared/elastic/balancer-backends.ts";
import {
  ADMIN_SOCKET,
  closedSlotStatCommands,
  parseBusySlots,
  parseServerSlots,
  slotUpdateCommands,
  type Slot,
} from "#shared/elastic/haproxy-config.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";

export const HAPROXY_PROGRAM = "haproxy";
const CONFIG = "haproxy.cfg";
const STOP_TIMEOUT_MS = 2000;
const COMMAND_TIMEOUT_MS = 2000;
/** HAProxy reads at most 16 kB per command line. */
const COMMANDS_PER_LINE = 100;
const OUTPUT_TAIL_CHARS = 500;

interface Deps {
  readonly supervisor: Pick<Supervisor, "run" | "end">;
  /** Called when HAProxy starts or restarts, at which point it has no backends. */
  readonly onStart: () => void;
}

/** One HAProxy process in its own directory. It outlives the agent, which adopts it after a restart. */
export class Haproxy {
  readonly #deps: Deps;
  readonly #directory: string;
  #config: string | null = null;

  constructor(deps: Deps, options: { readonly directory: string }) {
    this.#deps = deps;
    this.#directory = options.directory;
  }

  /** Resolves once HAProxy routes to exactly these backends. Rejects if it cannot be configured yet. */
  async serve(config: string, backends: readonly Backend[]): Promise<void> {
    if (config !== this.#config) await this.#run(config);
    const slots = await this.#slots();
    if (slotUpdateCommands(slots, backends).length > 0)
      await this.#sendCommands(slotUpdateCommands(slots, backends, await this.#busyAmongClosed(slots)));
  }

  /** Returns the backends that get requests or still have some. A HAProxy that does not run has none. */
  async busyBackends(): Promise<readonly Backend[]> {
    try {
      const slots = await this.#slots();
      const busy = await this.#busyAmongClosed(slots);
      return slots.flatMap(({ name, isOpen, address, port }) =>
        isOpen || busy.has(name) ? { address, port } : [],
      );
    } catch (error) {
      if (errorCode(error) === "ENOENT" || errorCode(error) === "ECONNREFUSED") return [];
      throw error;
    }
  }

  async stop(): Promise<void> {
    this.#config = null;
    await this.#deps.supervisor.end(this.#directory, { timeoutMs: STOP_TIMEOUT_MS });
    await WorkloadPath.entry(this.#directory).remove();
  }

  async outputTail(): Promise<string> {
    return (await readOutputTail(this.#directory)).trim().slice(-OUTPUT_TAIL_CHARS);
  }

  async #run(config: string): Promise<void> {
    const { supervisor, onStart } = this.#deps;
    const path = join(this.#directory, CONFIG);
    const written = await WorkloadPath.entry(path)
      .readText()
      .catch(() => null);
    if (written !== config) {
      await supervisor.end(this.#directory, { timeoutMs: STOP_TIMEOUT_MS });
      await makeDirectory(this.#directory, 0o700);
    }
    const command = [HAPROXY_PROGRAM, "-db", "-f", CONFIG] as const;
    const prepare = async (): Promise<readonly string[]> => {
      await writeFileAtomic(path, config, 0o600);
      return [];
    };
    const directories = [{ path: this.#directory }];
    const isolated = { unit: `balancer-${basename(this.#directory)}`, folders: directories, lowPorts: true };
    supervisor.run({ command, workDir: this.#directory, prepare, isolated }, { started: onStart });
    this.#config = config;
  }

  async #slots(): Promise<readonly Slot[]> {
    return parseServerSlots(await this.#sendCommand("show servers state nodes"));
  }

  async #busyAmongClosed(slots: readonly Slot[]): Promise<ReadonlySet<string>> {
    return parseBusySlots(await this.#sendCommands(closedSlotStatCommands(slots)));
  }

  async #sendCommands(commands: readonly string[]): Promise<string> {
    let output = "";
    for (let from = 0; from < commands.length; from += COMMANDS_PER_LINE)
      output += await this.#sendCommand(commands.slice(from, from + COMMANDS_PER_LINE).join(";"));
    return output;
  }

  #sendCommand(line: string): Promise<string> {
    return new Promise((resolve, reject) => {
      const chunks: Buffer[] = [];
      const socket = connect(join(this.#directory, ADMIN_SOCKET));
      socket.setTimeout(COMMAND_TIMEOUT_MS, () => socket.destroy(new Error("HAProxy is not responding")));
      socket.on("data", (chunk) => chunks.push(chunk));
      socket.once("error", reject);
      socket.once("end", () => resolve(Buffer.concat(chunks).toString("utf8")));
      socket.write(`${line}\n`);
    });
  }
}
