import type { EpochMs } from "#shared/lib/time.ts";
import { SERVICE_OUTPUT_CHARS_MAX, type ServiceReport } from "#shared/model/service-reports.ts";

export type ServiceState = ServiceReport["state"];

/** The result of one health check. */
export interface Verdict {
  readonly state: ServiceState;
  readonly output: string;
  /** Set if the output changes seldom, like a version. Other output is reported only when the state changes. */
  readonly isStable?: true;
}

/** A service's health, derived from its check results so far. */
export interface Health extends Omit<Verdict, "isStable"> {
  /** When the service's health state last changed, or null before the first check. */
  readonly since: EpochMs | null;
  /** When the service was last found healthy. */
  readonly wellAt: EpochMs | null;
  /** A new state that the service's latest health checks returned, and how many times in a row. */
  readonly pendingChange: { readonly state: ServiceState; readonly times: number } | null;
}

const SEVERITY: Readonly<Record<ServiceState, number>> = { pass: 0, warning: 1, fail: 2 };

/** A service's health before its first check. Its last healthy time may come from the agent's previous run. */
export function uncheckedHealth(wellAt: EpochMs | null = null): Health {
  return { state: "fail", output: "not checked yet", since: null, wellAt, pendingChange: null };
}

/** Applies a check result. The first sets the state; a later change needs `fall` or `rise` results in a row. */
export function applyVerdict(
  health: Health,
  { state, output, isStable }: Verdict,
  { at, fall, rise }: { readonly at: EpochMs; readonly fall: number; readonly rise: number },
): Health {
  const isNew = health.since === null;
  const times = health.pendingChange?.state === state ? health.pendingChange.times + 1 : 1;
  const needed = SEVERITY[state] > SEVERITY[health.state] ? fall : rise;
  if (isNew || (state !== health.state && times >= needed)) {
    const wellAt = state === "fail" ? health.wellAt : at;
    return { state, output: truncateOutput(output), since: at, wellAt, pendingChange: null };
  }
  // A single passing check does not yet count as healthy for a failed service.
  const wellAt = state === "fail" || health.state === "fail" ? health.wellAt : at;
  if (state !== health.state) return { ...health, wellAt, pendingChange: { state, times } };
  return { ...health, ...(isStable && { output: truncateOutput(output) }), wellAt, pendingChange: null };
}

/** Collapses whitespace in a health check's output and truncates it, leaving no broken surrogate pair. */
function truncateOutput(output: string): string {
  return output.trim().replaceAll(/\s+/g, " ").slice(0, SERVICE_OUTPUT_CHARS_MAX).toWellFormed();
}
