import type { RunView } from "./tasks.ts";

// How the CLI and the dashboard describe a run.

/** Such as `failed: exited with code 3`, or `missed 4 times: …`. */
export function describeRun({ status, reason, missed_count: count }: RunView): string {
  if (status === "stopped") return reason || status;
  return `${status}${count > 1 ? ` ${count} times` : ""}${reason === "" ? "" : `: ${reason}`}`;
}
