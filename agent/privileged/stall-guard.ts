import { spawn } from "node:child_process";
import type { Socket } from "node:net";

/** A process that holds a workload's pause counts as stalled after this long without a heartbeat. */
export const STALL_S = 5;
export const HEARTBEAT_MS = 1000;

/** Disposing a guard that was not released runs its action. */
export interface StallGuard extends Disposable {
  /** Resolves with true after a release, and with false if the guard has run its action, or was killed. */
  readonly ended: Promise<boolean>;
  /** Ends the guard, and returns `ended`. */
  release(): Promise<boolean>;
}

/**
 * Starts a process that runs `action`, a bash script, if this process dies or stalls. The script gets `args`, and
 * `socket` as its descriptor 3.
 */
export function startStallGuard(action: string, args: readonly string[], socket?: Socket): StallGuard {
  const script = `while read -r -t ${STALL_S} line; do [ -z "$line" ] || exit 0; done\n${action}\nexit 1`;
  const guard = spawn("bash", ["--norc", "-c", script, "muster-stall-guard", ...args], {
    detached: true,
    stdio: ["pipe", "ignore", "ignore", socket ?? "ignore"],
    env: { PATH: process.env["PATH"] },
  });
  // Node stops reading a socket that it passes to a child.
  socket?.resume();
  const ended = Promise.withResolvers<boolean>();
  guard.once("exit", (code) => ended.resolve(code === 0)).once("error", () => ended.resolve(false));
  const input = guard.stdin?.on("error", () => undefined); // `ended` says that the guard has gone.
  const heartbeat = setInterval(() => input?.write("\n"), HEARTBEAT_MS);
  const end = (text: string): void => {
    clearInterval(heartbeat);
    if (input?.writable) input.end(text);
  };
  return {
    ended: ended.promise,
    release() {
      end("released\n");
      // The caller has done what a guard that is still at its action would do.
      setTimeout(() => guard.kill("SIGKILL"), STALL_S * 1000).unref();
      return ended.promise;
    },
    [Symbol.dispose]: () => end(""),
  };
}
