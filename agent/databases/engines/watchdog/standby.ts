import { spawn, type ChildProcess } from "node:child_process";

import { childEnvironment } from "#agent/lib/child-environment.ts";
import type { RedisRequest } from "./messages.ts";

/** The argument that starts a watchdog as a standby. */
export const STANDBY = "standby";

/**
 * A second watchdog, which enforces the Redis leases that this one renews without an agent. No agent would restart this
 * one if it died, and Redis would then accept writes forever. The standby exits once its input ends and it has no lease.
 */
export class Standby {
  readonly #leaseFiles = new Set<string>();
  #child: ChildProcess | null = null;

  renew(request: RedisRequest): void {
    this.#leaseFiles.add(request.leaseFile);
    this.#child ??= this.#start();
    this.#child.stdin?.write(`${JSON.stringify(request)}\n`);
  }

  release({ leaseFile, target }: Omit<RedisRequest, "type">): void {
    if (!this.#leaseFiles.delete(leaseFile)) return;
    this.#child?.stdin?.write(`${JSON.stringify({ type: "release", leaseFile, target })}\n`);
    if (this.#leaseFiles.size > 0) return;
    this.#child?.stdin?.end();
    this.#child = null;
  }

  #start(): ChildProcess {
    const args = [...process.execArgv, process.argv[1] ?? "", STANDBY];
    const child = spawn(process.execPath, args, {
      env: childEnvironment("tool"),
      detached: true,
      stdio: ["pipe", "ignore", "inherit"],
    });
    const forget = (): void => {
      if (this.#child === child) this.#child = null;
    };
    child.stdin.on("error", forget);
    return child.on("error", forget).on("exit", forget);
  }
}
