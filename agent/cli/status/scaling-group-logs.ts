import { callApi, ResponseError, type Target } from "#agent/cli/client/api-client.ts";
import { EXIT } from "#agent/cli/output/exit-codes.ts";
import { printError, printLine } from "#agent/cli/output/terminal-output.ts";
import type { InstanceOutput } from "#shared/contract/group-log.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";
import { LOG_CHUNK_FULL_CHARS } from "#shared/lib/limits.ts";

import { sanitizeOutput } from "#agent/cli/output/log-output.ts";

interface Options {
  readonly lines: number;
  readonly on?: string;
  readonly all?: true;
  readonly follow?: true;
  readonly json?: boolean;
}

/** What has been printed of one instance. */
interface Printed {
  readonly prefix: string;
  /** A line whose end has not been read yet. */
  unfinished: string;
  lastError: string | null;
}

/** Prints the output of all instances of a scaling group, each line prefixed with its instance's name. */
export class ScalingGroupLog {
  readonly #group: string;
  readonly #options: Options;
  /** By host and instance UUID. */
  readonly #printed = new Map<string, Printed>();
  #cursor: string | undefined;

  constructor(group: string, options: Options) {
    this.#group = group;
    this.#options = options;
  }

  /** Prints what is new, also from instances that have joined or left the group. Returns whether more is waiting. */
  async poll(target: Target): Promise<boolean> {
    for (;;) {
      const { instances, cursor, more } = await this.#read(target);
      this.#cursor = cursor;
      for (const output of instances) this.#print(output);
      if (!more || this.#options.follow) return more;
    }
  }

  /** Prints the unfinished lines. */
  end(): void {
    this.#printed.forEach(flush);
  }

  async #read(target: Target) {
    const { lines, on, all } = this.#options;
    const query = { lines, host: on || undefined, removed: all && ("all" as const), cursor: this.#cursor };
    try {
      return await callApi(target, "GET /elastic-clusters/:id/logs", { id: this.#group, query });
    } catch (error) {
      // An agent that has restarted no longer knows a large group's cursor.
      if (error instanceof ResponseError && error.status === 400) this.#cursor = undefined;
      throw error;
    }
  }

  #print({ name, uuid, host, removed_at_ms: removedAtMs, text, cursor, error }: InstanceOutput): void {
    const { json, follow } = this.#options;
    const key = `${host} ${uuid}`;
    const known = this.#printed.get(key);
    const prefix = escapeControls(removedAtMs === null ? name : `${name} (removed)`);
    const printed = known ?? { prefix, unfinished: "", lastError: null };
    this.#printed.set(key, printed);
    if (error !== null && error !== printed.lastError) printError(`${name}: ${error}`);
    if (error !== null && !follow) process.exitCode = EXIT.failed;
    printed.lastError = error;
    if (!json) printText(printed, text);
    else if (error === null && (known === undefined || text !== ""))
      printLine(
        JSON.stringify({ instance: name, kind: "instance", host, text, cursor, removed_at_ms: removedAtMs }),
      );
    const hasEnded = removedAtMs !== null && text.length < LOG_CHUNK_FULL_CHARS && error === null;
    if (hasEnded || !follow) flush(printed);
    if (hasEnded) this.#printed.delete(key);
  }
}

function printText(printed: Printed, text: string): void {
  const lines = (printed.unfinished + text).split(/\r?\n/);
  printed.unfinished = lines.pop() ?? "";
  for (const line of lines) process.stdout.write(`${printed.prefix} | ${sanitizeOutput(line)}\n`);
  if (printed.unfinished.length >= LOG_CHUNK_FULL_CHARS) flush(printed);
}

function flush(printed: Printed): void {
  if (printed.unfinished !== "") printText(printed, "\n");
}
