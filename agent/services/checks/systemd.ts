import type { Clock } from "#agent/ports/clock.ts";
import type { CommandRunner } from "#agent/services/commands/command-runner.ts";
import type { ServiceState } from "#shared/services/health-state-machine.ts";
import { fail, type Check } from "./check-interface.ts";

/** Service health for each systemd unit state (systemd(1), "Units"). Any other state is a failure. */
const STATES: Readonly<Record<string, ServiceState>> = {
  active: "pass",
  reloading: "pass",
  refreshing: "pass",
  activating: "warning",
};
/** A unit that restarts this often within the window is crash-looping, even if it is briefly active. */
const CRASH_LOOP_RESTARTS = 2;
const CRASH_LOOP_WINDOW_MS = 60_000;

interface Deps {
  readonly clock: Clock;
  readonly commands: Pick<CommandRunner, "run">;
}

/** Passes if a systemd unit is active and not crash-looping. */
export function systemdCheck({ clock, commands }: Deps, unit: string): Check {
  let samples: readonly { readonly atMs: number; readonly restarts: number }[] = [];
  return async (context) => {
    const propertyArg = "--property=LoadState,ActiveState,SubState,NRestarts";
    const { code, output } = await commands.run(["systemctl", "show", propertyArg, "--", unit], context);
    if (code !== 0) return fail(output);
    const properties = new Map(output.split("\n").map((line) => line.split("=", 2) as [string, string]));
    const [active = "", sub = ""] = [properties.get("ActiveState"), properties.get("SubState")];
    if (properties.get("LoadState") === "not-found") return fail(`unit ${unit} does not exist`);

    const atMs = clock.monotonicMs();
    const restarts = Number(properties.get("NRestarts") ?? 0); // systemd socket and target units have no restart count.
    // A manual start resets systemd's restart counter.
    samples = samples.filter(
      (sample) => sample.restarts <= restarts && atMs - sample.atMs <= CRASH_LOOP_WINDOW_MS,
    );
    samples = [...samples, { atMs, restarts }];
    const recent = restarts - (samples[0]?.restarts ?? restarts);
    const summary = `${unit} is ${active} (${sub})`;
    const hasFailed = sub === "auto-restart" || (active === "activating" && restarts > 0);
    if (hasFailed || recent >= CRASH_LOOP_RESTARTS)
      return fail(restarts === 0 ? summary : `${summary}, and was restarted ${restarts} times`);
    return { state: STATES[active] ?? "fail", output: summary };
  };
}
