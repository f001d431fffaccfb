import { bytes, table } from "#agent/cli/output/format-table.ts";
import type { Member } from "#shared/contract/native-api.ts";

import { callApi, type Target } from "./api-client.ts";

export async function listMembers(target: Target): Promise<readonly Member[]> {
  return (await callApi(target, "GET /members")).members;
}

export function membersTable(members: readonly Member[]): string {
  return table(
    ["NAME", "ROLE", "STATUS", "RACK", "CORES", "MEMORY", "ADDRESS", "URL"],
    members.map((member) => [
      member.name,
      member.role,
      conditionOf(member),
      member.rack_id ?? "-",
      String(member.cores ?? "-"),
      bytes(member.total_memory),
      member.addr,
      member.api_urls.find((url) => url.startsWith("http")) ?? "-",
    ]),
  );
}

function conditionOf({ status, liveness, failed_since_ms }: Member): string {
  if (status === "joining") return status;
  return failed_since_ms === null ? liveness : `${liveness}, failed`;
}
