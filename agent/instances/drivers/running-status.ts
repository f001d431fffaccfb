import { pickFields } from "#shared/lib/pick-fields.ts";
import type { RunningStatus } from "./driver-interface.ts";

const FIELDS = ["run", "memory", "vcpus", "port", "furtherPorts", "address", "delivery"] as const;

/** Returns the status of a running process, given the record of its start. */
export function runningStatusOf(record: Pick<RunningStatus, (typeof FIELDS)[number]>): RunningStatus {
  return { state: "up", ...pickFields(record, FIELDS) };
}
