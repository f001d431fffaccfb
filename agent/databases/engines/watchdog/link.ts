import type { Socket } from "node:net";
import { createInterface } from "node:readline";

import { identify } from "#agent/host/supervision/process-identity.ts";
import type { Supervisor } from "#agent/host/supervision/supervisor.ts";
import { excludingCpuWait, raceTimeout } from "#agent/lib/timeouts.ts";
import type { Clock } from "#agent/ports/clock.ts";
import { SOFTWARE_VERSION } from "#shared/lib/version-constants.ts";
import { connectToWatchdog } from "./control-socket.ts";
import { WATCHDOG_RETRY_MS, type Request, type WatchdogRequest, type WatchdogResponse } from "./messages.ts";
import { runWatchdog } from "./process.ts";

const START_TICKS = identify(process.pid)?.startTicks;

interface Options {
  readonly directory: string;
  readonly onConnect: () => void;
  readonly onResponse: (response: WatchdogResponse) => void;
  readonly onClose?: () => void;
}

/** A connection from the agent to its host's lease watchdog, which it reopens for as long as it is not disposed. */
export class WatchdogLink<Own extends object = never> implements AsyncDisposable {
  readonly #deps: { readonly clock: Clock; readonly supervisor: Supervisor };
  readonly #options: Options;
  readonly #stop = new AbortController();
  readonly #pending = new Map<number, (response: WatchdogResponse) => void>();
  #sessions: Promise<void> | null = null;
  #socket: Socket | null = null;
  #lastId = 0;

  constructor(deps: { readonly clock: Clock; readonly supervisor: Supervisor }, options: Options) {
    this.#deps = deps;
    this.#options = options;
  }

  /** Whether the link has been started and not disposed. */
  get isOpen(): boolean {
    return this.#sessions !== null && !this.#stop.signal.aborted;
  }

  get isConnected(): boolean {
    return this.#socket !== null;
  }

  /** Starts the host's watchdog if necessary, and connects once `prepare` has finished. Idempotent. */
  start(prepare = async (): Promise<unknown> => null): void {
    if (this.#stop.signal.aborted) return;
    runWatchdog(this.#deps.supervisor, this.#options.directory);
    this.#sessions ??= prepare().then(() => this.#runSessions());
  }

  /** Returns the response, or undefined if none arrives in time. Never rejects. */
  async call(request: Request<Own>, timeoutMs: number): Promise<WatchdogResponse | undefined> {
    if (this.#socket === null) return undefined;
    const id = (this.#lastId += 1);
    const response = new Promise<WatchdogResponse>((resolve) => this.#pending.set(id, resolve));
    const line: WatchdogRequest<Own> = { ...request, id, version: SOFTWARE_VERSION, startTicks: START_TICKS };
    this.#socket.write(`${JSON.stringify(line)}\n`);
    return raceTimeout(excludingCpuWait(this.#deps.clock), timeoutMs, response).finally(() =>
      this.#pending.delete(id),
    );
  }

  /** Leaves the watchdog running. */
  async [Symbol.asyncDispose](): Promise<void> {
    this.#stop.abort();
    await this.#sessions;
  }

  async #runSessions(): Promise<void> {
    const { signal } = this.#stop;
    while (!signal.aborted) {
      await this.#runSession(signal).catch(() => {});
      this.#socket = null;
      this.#options.onClose?.();
      await this.#deps.clock.sleep(WATCHDOG_RETRY_MS, signal).catch(() => {});
    }
  }

  async #runSession(signal: AbortSignal): Promise<void> {
    const socket = await connectToWatchdog(this.#options.directory, signal);
    try {
      // The watchdog may have exited while the directory was being closed.
      if (socket.destroyed || signal.aborted) return;
      this.#socket = socket;
      this.#options.onConnect();
      for await (const line of createInterface({ input: socket, signal })) {
        const response = JSON.parse(line) as WatchdogResponse;
        this.#options.onResponse(response);
        this.#pending.get(response.id)?.(response);
      }
    } finally {
      socket.destroy();
    }
  }
}
