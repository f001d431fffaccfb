import { connect } from "node:net";
import { basename, join } from "node:path";

import { WorkloadPath } from "#agent/files/workload-path.ts";
import { makeFolder } from "#agent/files/make-folder.ts";
import { writeWhole } from "#agent/files/whole-file.ts";
import { endOfOutput } from "#agent/supervision/output.ts";
import type { Supervisor } from "#agent/supervision/supervisor.ts";
import type { Backend } from "#shared/elastic/backends.ts";
import { ADMIN_SOCKET, slotChanges, slotsIn } from "#shared/elastic/haproxy.ts";

export const PROGRAM = "haproxy";
const CONFIG = "haproxy.cfg";
const END_MS_MAX = 2000;
const ANSWER_MS_MAX = 2000;
/** HAProxy reads at most 16 kB per command line. */
const COMMANDS_AT_ONCE = 100;
const WORDS_MAX = 500;

interface Deps {
  readonly supervisor: Pick<Supervisor, "run" | "end">;
  /** Called when HAProxy starts or restarts, at which point it has no backends. */
  readonly onStart: () => void;
}

/** One HAProxy process in its own directory. It outlives the agent, which adopts it after a restart. */
export class Haproxy {
  readonly #deps: Deps;
  readonly #folder: string;
  #config: string | null = null;

  constructor(deps: Deps, options: { readonly folder: string }) {
    this.#deps = deps;
    this.#folder = options.folder;
  }

  /** Resolves once HAProxy routes to exactly these backends. Rejects if it cannot be configured yet. */
  async serve(config: string, backends: readonly Backend[]): Promise<void> {
    if (config !== this.#config) await this.#run(config);
    const changes = slotChanges(slotsIn(await this.#ask("show servers state nodes")), backends);
    for (let from = 0; from < changes.length; from += COMMANDS_AT_ONCE)
      await this.#ask(changes.slice(from, from + COMMANDS_AT_ONCE).join(";"));
  }

  async end(): Promise<void> {
    this.#config = null;
    await this.#deps.supervisor.end(this.#folder, { timeoutMs: END_MS_MAX });
    await WorkloadPath.entry(this.#folder).remove();
  }

  async lastWords(): Promise<string> {
    return (await endOfOutput(this.#folder)).trim().slice(-WORDS_MAX);
  }

  async #run(config: string): Promise<void> {
    const { supervisor, onStart } = this.#deps;
    const path = join(this.#folder, CONFIG);
    if (
      (await WorkloadPath.entry(path)
        .readText()
        .catch(() => null)) !== config
    ) {
      await supervisor.end(this.#folder, { timeoutMs: END_MS_MAX });
      await makeFolder(this.#folder, 0o700);
    }
    const command = [PROGRAM, "-db", "-f", CONFIG] as const;
    const prepare = async (): Promise<readonly string[]> => {
      await writeWhole(path, config, 0o600);
      return [];
    };
    const folders = [{ path: this.#folder }];
    const apart = { unit: `balancer-${basename(this.#folder)}`, folders, lowPorts: true };
    supervisor.run({ command, workDir: this.#folder, prepare, apart }, { started: onStart });
    this.#config = config;
  }

  #ask(line: string): Promise<string> {
    return new Promise((resolve, reject) => {
      const chunks: Buffer[] = [];
      const socket = connect(join(this.#folder, ADMIN_SOCKET));
      socket.setTimeout(ANSWER_MS_MAX, () => socket.destroy(new Error("it does not answer")));
      socket.on("data", (chunk) => chunks.push(chunk));
      socket.once("error", reject);
      socket.once("end", () => resolve(Buffer.concat(chunks).toString("utf8")));
      socket.write(`${line}\n`);
    });
  }
}
