import { spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { createInterface } from "node:readline";
import { fileURLToPath } from "node:url";

import { vi } from "vitest";

import { connectToWatchdog } from "#agent/databases/engines/watchdog/control-socket.ts";
import type { Request, WatchdogResponse } from "#agent/databases/engines/watchdog/messages.ts";
import { SOFTWARE_VERSION } from "#shared/lib/version-constants.ts";
import type { RedisRequest } from "#agent/databases/engines/redis/watchdog-messages.ts";

const SCRIPT = fileURLToPath(import.meta.resolve("#agent/databases/engines/watchdog/watchdog-child.ts"));

/** A lease watchdog that is started as systemd would: in its directory, and without an agent. */
export class UnsupervisedWatchdog implements AsyncDisposable {
  readonly process: ChildProcess;
  readonly exited: Promise<unknown[]>;
  readonly #directory: string;

  constructor(directory: string, env = process.env) {
    this.#directory = directory;
    this.process = spawn(process.execPath, [SCRIPT], { cwd: directory, env, stdio: "ignore" });
    this.exited = once(this.process, "exit");
  }

  /** Sends one request as an agent, which then disappears. */
  async call(request: Request<RedisRequest>): Promise<WatchdogResponse> {
    const socket = await vi.waitFor(() => connectToWatchdog(this.#directory), { timeout: 30_000 });
    try {
      socket.write(`${JSON.stringify({ ...request, id: 1, version: SOFTWARE_VERSION })}\n`);
      for await (const line of createInterface(socket)) {
        const response = JSON.parse(line) as WatchdogResponse;
        if (response.id === 1) return response;
      }
      throw new Error("the watchdog has exited");
    } finally {
      socket.destroy();
    }
  }

  async kill(): Promise<void> {
    this.process.kill("SIGKILL");
    await this.exited;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.kill();
  }
}
