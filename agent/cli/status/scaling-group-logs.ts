import { callApi, ResponseError, type Target } from "#agent/cli/client/api-client.ts";
import { EXIT } from "#agent/cli/output/exit-codes.ts";
import { printError, printLine } from "#agent/cli/output/terminal-output.ts";
import type { InstanceSummary } from "#shared/contract/workloads.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";
import { LOG_LINES_MAX } from "#shared/lib/limits.ts";

import { FULL_CHUNK_CHARS, sanitizeOutput } from "./log-output.ts";

/** The number of instances whose logs are requested at a time. */
const PARALLEL_READS_MAX = 8;

interface Options {
  readonly lines: number;
  readonly on?: string;
  readonly follow?: true;
  readonly json?: boolean;
}

/** How far an instance's log has been read. */
interface Position {
  readonly name: string;
  /** The number of lines to show if there is no cursor yet. */
  readonly lines: number;
  cursor?: string;
  /** A line whose end has not been read yet. */
  unfinished: string;
  lastError?: string;
}

/** Prints the output of all instances of a scaling group, each line prefixed with its instance's name. */
export class ScalingGroupLog {
  readonly #group: string;
  readonly #host: string | null;
  readonly #options: Options;
  /** By instance UUID. Null before the first poll. */
  #positions: ReadonlyMap<string, Position> | null = null;

  private constructor(group: string, host: string | null, options: Options) {
    this.#group = group;
    this.#host = host;
    this.#options = options;
  }

  /** Returns null if no scaling group has this name or ID. */
  static async find(target: Target, text: string, options: Options): Promise<ScalingGroupLog | null> {
    const { elastic_clusters: groups } = await callApi(target, "GET /elastic-clusters");
    const group = groups.find(({ id, name }) => name === text || id === text);
    if (group === undefined) return null;
    const host =
      options.on === undefined ? null : await callApi(target, "GET /hosts/:name", { name: options.on });
    return new ScalingGroupLog(group.name, host?.name ?? null, options);
  }

  /** Prints what is new, also from instances that have joined the group. Returns whether more data is waiting. */
  async poll(target: Target): Promise<boolean> {
    const { instances } = await callApi(target, "GET /instances");
    const positions = this.#track(
      instances.filter(
        ({ scaling_group: group, host }) =>
          group === this.#group && host !== null && (this.#host ?? host) === host,
      ),
    );
    let hasMore = false;
    for (let at = 0; at < positions.length; at += PARALLEL_READS_MAX) {
      const batch = positions.slice(at, at + PARALLEL_READS_MAX);
      const read = await Promise.all(
        batch.map(async ([uuid, one]) => [one, await this.#read(target, uuid, one)] as const),
      );
      for (const [position, chunk] of read) {
        if (chunk === null) continue;
        const isFirst = position.cursor === undefined;
        position.cursor = chunk.cursor;
        hasMore ||= chunk.text.length >= FULL_CHUNK_CHARS;
        if (!this.#options.json) printText(position, chunk.text);
        else if (isFirst || chunk.text !== "")
          printLine(JSON.stringify({ instance: position.name, ...chunk }));
        if (!this.#options.follow) flush(position);
      }
    }
    return hasMore;
  }

  /** Prints the unfinished lines. */
  end(): void {
    this.#positions?.forEach(flush);
  }

  #track(instances: readonly InstanceSummary[]): readonly (readonly [uuid: string, Position])[] {
    const known = this.#positions;
    // All output of an instance that is created while following is new.
    const lines = known === null ? this.#options.lines : LOG_LINES_MAX;
    const next = new Map<string, Position>(
      instances.map(({ uuid, name }) => [uuid, known?.get(uuid) ?? { name, lines, unfinished: "" }]),
    );
    for (const [uuid, position] of known ?? []) if (!next.has(uuid)) flush(position);
    this.#positions = next;
    return [...next];
  }

  /** Returns null if the log cannot be read, so that one unreachable host does not hide the other instances. */
  async #read(target: Target, uuid: string, position: Position) {
    const { name, lines, cursor } = position;
    try {
      const chunk = await callApi(target, "GET /logs/:name", {
        name: uuid,
        query: { kind: "instance", lines, cursor },
      });
      delete position.lastError;
      return chunk;
    } catch (error) {
      if (!(error instanceof ResponseError) || error.status === 401 || error.status === 403) throw error;
      // The instance was deleted after it was listed.
      if (error.status === 404) return null;
      if (error.message !== position.lastError) printError(`${name}: ${error.message}`);
      position.lastError = error.message;
      if (!this.#options.follow) process.exitCode = EXIT.failed;
      return null;
    }
  }
}

function printText(position: Position, text: string): void {
  const lines = (position.unfinished + text).split(/\r?\n/);
  position.unfinished = lines.pop() ?? "";
  for (const line of lines)
    process.stdout.write(`${escapeControls(position.name)} | ${sanitizeOutput(line)}\n`);
  if (position.unfinished.length >= FULL_CHUNK_CHARS) flush(position);
}

function flush(position: Position): void {
  if (position.unfinished !== "") printText(position, "\n");
}
