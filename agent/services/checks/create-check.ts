import type { Clock } from "#agent/ports/clock.ts";
import type { CommandRunner } from "#agent/services/commands/command-runner.ts";
import type { CheckSetting, ServiceSetting } from "#shared/services/service-config.ts";
import { fail, type Check } from "./check-interface.ts";
import { httpCheck } from "./http.ts";
import { processCheck } from "./process.ts";
import type { ProcessTable } from "./process-table.ts";
import { scriptCheck } from "./script.ts";
import { systemdCheck } from "./systemd.ts";
import { tcpCheck } from "./tcp.ts";

export interface CheckDeps {
  readonly clock: Clock;
  readonly commands: CommandRunner;
  readonly processes: ProcessTable;
  /** Returns why a check must not connect to a host now, or null. */
  readonly whyNotContacted?: (host: string) => string | null;
}

/** Creates the active health check for a service that sends no heartbeats. */
export function checkOf(
  { clock, commands, processes, whyNotContacted }: CheckDeps,
  check: Exclude<CheckSetting, { kind: "heartbeat" }>,
  { user }: Pick<ServiceSetting, "user">,
): Check {
  const connecting =
    (host: string, run: Check): Check =>
    async (context) => {
      const reason = whyNotContacted?.(host) ?? null;
      return reason === null ? run(context) : fail(reason);
    };
  switch (check.kind) {
    case "systemd":
      return systemdCheck({ clock, commands }, check.unit);
    case "process":
      return processCheck(processes, check.name);
    case "tcp":
      return connecting(check.host, tcpCheck(check));
    case "http":
      return connecting(new URL(check.url).hostname.replaceAll(/[[\]]/g, ""), httpCheck(check));
    case "script":
      return scriptCheck(commands, { ...check, user });
  }
}
