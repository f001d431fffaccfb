import { callApi, ResponseError, type Target } from "#agent/cli/client/api-client.ts";
import { bytes } from "#agent/cli/output/format-table.ts";
import type { UsageOfInstance, Usage } from "#shared/contract/instances.ts";

// Resource usage for `muster instances`. If the agent refuses the request, instances are shown without usage.

/** Returns the resource usage of all instances, keyed by uuid. */
export async function fetchAllUsage(target: Target): Promise<ReadonlyMap<string, Usage | null>> {
  const { instances = [] } = (await callApi(target, "GET /instances/usage").catch(unavailable)) ?? {};
  return new Map(instances.map(({ uuid, usage }) => [uuid, usage]));
}

export function fetchInstanceUsage(target: Target, instance: string): Promise<UsageOfInstance | null> {
  return callApi(target, "GET /instances/:instance/usage", { instance }).catch(unavailable);
}

function unavailable(error: unknown): null {
  if (error instanceof ResponseError) return null;
  throw error;
}

export const USAGE_HEAD = ["USED", "CPU"] as const;

export function usageCells(usage: Usage | null): readonly string[] {
  return [bytes(usage?.memory_bytes ?? null), percent(usage?.cpus ?? null) ?? "-"];
}

export function usageRows(report: UsageOfInstance | null): readonly (readonly [string, string])[] {
  if (report === null) return [];
  const { usage, reason } = report;
  if (usage === null) return [["usage", `unknown: ${reason ?? ""}`]];
  const sized = (value: number | null, what: string) => (value === null ? null : `${bytes(value)}${what}`);
  const { cpu_seconds: seconds } = usage;
  const rows = {
    "memory use": [sized(usage.memory_bytes, "")],
    "cpu use": [
      percent(usage.cpus),
      seconds === null ? null : `${seconds.toFixed(1)} s of CPU time since start`,
    ],
    "disk use": [
      sized(usage.disk_used_bytes, " used"),
      sized(usage.disk_read_bytes, " read"),
      sized(usage.disk_written_bytes, " written"),
    ],
    "network use": [
      sized(usage.network_received_bytes, " received"),
      sized(usage.network_sent_bytes, " sent"),
    ],
  };
  return Object.entries(rows)
    .map(([name, parts]) => [name, parts.filter((part) => part !== null).join(", ")] as const)
    .filter(([, text]) => text !== "");
}

/** Formats CPU usage as a percentage of one core, as top(1) does. */
function percent(cpus: number | null): string | null {
  return cpus === null ? null : `${Math.round(cpus * 100)}%`;
}
