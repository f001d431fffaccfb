import { spawn } from "node:child_process";
import { appendFileSync, mkdtempSync, openSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";

import type { PrivilegedResponse, PrivilegedRequest } from "#agent/ports/privileged.ts";

interface Unit {
  readonly pid: number;
  readonly log: string;
  /** The unit's exit status, or null while it is running. */
  ended: PrivilegedResponse | null;
}

/** Runs units like the root helper, for machines without systemd. Ignores users and resource limits. */
export class FakeSystemdUnits implements Disposable {
  readonly #directory = mkdtempSync(join(tmpdir(), "muster-units-"));
  readonly #units = new Map<string, Unit>();

  readonly carryOut = async (order: PrivilegedRequest): Promise<PrivilegedResponse> => {
    if (order.do === "network") throw new Error("there is no network");
    if (order.do === "container-volume") throw new Error("there are no volumes");
    if (order.do === "maps") return { output: "" };
    if (order.do === "lvm" || order.do === "volume" || order.do === "tap" || order.do === "service")
      throw new Error(`no unit does that: ${order.do}`);
    const unit = this.#units.get(order.unit);
    const pid = unit === undefined || unit.ended !== null ? undefined : unit.pid;
    switch (order.do) {
      case "start":
        return { pid: this.#start(order) };
      case "signal":
        if (pid !== undefined) process.kill(-pid, order.signal);
        return {};
      case "take":
        return pid === undefined ? {} : { pid };
      case "tell":
        return {
          exit: { type: "code", code: 0 },
          ...unit?.ended,
          output: unit ? readFileSync(unit.log, "utf8") : "",
        };
      case "note":
        if (unit !== undefined) appendFileSync(unit.log, `${order.line}\n`);
        return {};
      case "weigh":
        return { bytes: 0 };
      case "limit":
      case "fence":
        return {};
    }
  };

  [Symbol.dispose](): void {
    rmSync(this.#directory, { recursive: true });
  }

  #start({ unit, command, workDir, variables }: Extract<PrivilegedRequest, { do: "start" }>): number {
    const log = join(this.#directory, unit);
    const output = openSync(log, "w");
    const [program = "", ...args] = command;
    const child = spawn(program, args, {
      cwd: workDir,
      detached: true,
      stdio: ["ignore", output, output],
      env: variables,
    });
    const started: Unit = { pid: child.pid ?? 0, log, ended: null };
    child.once("exit", (code, signal) => {
      started.ended = {
        exit: signal === null ? { type: "code", code: code ?? 0 } : { type: "signal", signal },
        at: Date.now(),
      };
    });
    this.#units.set(unit, started);
    return started.pid;
  }
}
