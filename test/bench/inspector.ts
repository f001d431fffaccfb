import { once } from "node:events";
import { existsSync, readFileSync } from "node:fs";
import type { HeapProfiler, Profiler, Runtime } from "node:inspector";
import { SourceMap, type SourceMapPayload } from "node:module";

import type { AgentProcess } from "#test/support/fleet/agent-processes.ts";

/** Makes an agent open its inspector on a free loopback port when it receives SIGUSR1. */
export const INSPECTABLE = "--inspect-port=127.0.0.1:0";

const INSPECTOR_URL = /ws:\/\/127\.0\.0\.1:\S+/;

/** Profiles a running agent of any version through V8's inspector protocol. */
export class Inspector implements Disposable {
  readonly #socket: WebSocket;

  private constructor(socket: WebSocket) {
    this.#socket = socket;
  }

  /** The agent must have been started with the option `INSPECTABLE`. */
  static async attach(agent: AgentProcess): Promise<Inspector> {
    const url = (): string => INSPECTOR_URL.exec(agent.output)?.[0] ?? "";
    agent.signal("SIGUSR1");
    await agent.until("its inspector listens", async () => url() !== "");
    const socket = new WebSocket(url());
    await once(socket, "open");
    return new Inspector(socket);
  }

  /** Runs `work`, and estimates from samples how many bytes the agent allocates on V8's heap meanwhile. */
  async countAllocations<T>(work: () => Promise<T>): Promise<{ result: T; bytes: number }> {
    await this.#call("HeapProfiler.startSampling", {
      includeObjectsCollectedByMajorGC: true,
      includeObjectsCollectedByMinorGC: true,
    });
    const result = await work();
    const { profile } = await this.#call<HeapProfiler.StopSamplingReturnType>("HeapProfiler.stopSampling");
    const total = ({ selfSize, children }: HeapProfiler.SamplingHeapProfileNode): number =>
      children.reduce((sum, child) => sum + total(child), selfSize);
    return { result, bytes: total(profile.head) };
  }

  /** Runs `work`, and samples the stack of the agent's main thread meanwhile. */
  async profile<T>(work: () => Promise<T>): Promise<{ result: T; profile: Profiler.Profile }> {
    await this.#call("Profiler.enable");
    await this.#call("Profiler.start");
    const result = await work();
    return { result, ...(await this.#call<Profiler.StopReturnType>("Profiler.stop")) };
  }

  [Symbol.dispose](): void {
    this.#socket.close();
  }

  /** Only one call may be in flight. */
  async #call<T>(method: string, params: object = {}): Promise<T> {
    this.#socket.send(JSON.stringify({ id: 1, method, params }));
    const [{ data }] = (await once(this.#socket, "message")) as [{ data: string }];
    const { result, error } = JSON.parse(data) as { result: T; error?: { message: string } };
    if (error !== undefined) throw new Error(`${method}: ${error.message}`);
    return result;
  }
}

const sourceMaps = new Map<string, SourceMap | null>();

/** Returns the source file of a bundled agent's stack frame. For V8's own frames, returns their name. */
export function sourceOf({ url, functionName, lineNumber, columnNumber }: Runtime.CallFrame): string {
  if (!url.startsWith("file:")) return url || functionName;
  if (!sourceMaps.has(url)) {
    const file = new URL(`${url}.map`);
    const payload = existsSync(file) ? (JSON.parse(readFileSync(file, "utf8")) as SourceMapPayload) : null;
    sourceMaps.set(url, payload && new SourceMap(payload));
  }
  const entry = sourceMaps.get(url)?.findEntry(lineNumber, columnNumber) ?? {};
  return "originalSource" in entry ? String(entry.originalSource) : url;
}
