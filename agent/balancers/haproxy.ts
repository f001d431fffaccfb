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
/** Longest that it may take to end, and to answer. Milliseconds. */
const END_MS_MAX = 2000;
const ANSWER_MS_MAX = 2000;
/** Commands of one line; it reads 16 kB at most. */
const COMMANDS_AT_ONCE = 100;
/** Of what it printed, as much is told. Characters. */
const WORDS_MAX = 500;

interface Deps {
  readonly supervisor: Pick<Supervisor, "run" | "end">;
  /** It begins anew, and knows no nodes. */
  readonly onStart: () => void;
}

/** One HAProxy, in a folder of its own. It goes on without the agent, whose next life finds it there. */
export class Haproxy {
  readonly #deps: Deps;
  readonly #folder: string;
  #config: string | null = null;

  constructor(deps: Deps, options: { readonly folder: string }) {
    this.#deps = deps;
    this.#folder = options.folder;
  }

  /** Resolves once it sends requests to these nodes and no others. Rejects while it cannot. */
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

  /** The end of what it has printed. */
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
