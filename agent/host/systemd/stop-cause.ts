import { ownServiceName } from "#agent/lib/own-service-name.ts";
import { runTool } from "#agent/lib/run-tool.ts";

/** Long enough for an overloaded host. The agent keeps working meanwhile. */
export const STOP_CAUSE_TIMEOUT_MS = 20_000;

const REBOOT_TARGETS = ["reboot.target", "soft-reboot.target", "kexec.target"];

/** Why the agent stops: only it restarts or stops, or its whole host does. */
export type StopCause = "restart" | "stop" | "reboot" | "poweroff";

export const isHostShutdown = (cause: StopCause): boolean => cause === "reboot" || cause === "poweroff";

/** Reads the output of `systemctl list-jobs`, whose lines are like `1234 muster.service restart running`. */
export function stopCauseOf(jobs: string, unit: string): StopCause {
  const types = new Map(
    jobs.split("\n").map((line) => {
      const [, name, type] = line.trim().split(/\s+/);
      return [name, type];
    }),
  );
  if (REBOOT_TARGETS.some((target) => types.get(target) === "start")) return "reboot";
  if (types.get("shutdown.target") === "start") return "poweroff";
  return types.get(unit) === "restart" || types.get(unit) === "try-restart" ? "restart" : "stop";
}

/** Asks systemd why this service stops. Without a response, as outside systemd, it is a plain stop. */
export async function queryStopCause(): Promise<StopCause> {
  try {
    const unit = ownServiceName();
    if (unit === null) return "stop";
    const command = ["systemctl", "list-jobs", "--plain", "--no-legend", "--no-pager"] as const;
    const { stdout } = await runTool(command, { timeout: STOP_CAUSE_TIMEOUT_MS });
    return stopCauseOf(stdout, unit);
  } catch {
    return "stop";
  }
}
