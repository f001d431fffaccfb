import type { RegistryStatus } from "#agent/ports/registry.ts";

/** Formats the agent's line in `systemctl status`. `cluster` is the cluster's name, or null for a non-member. */
export function systemdStatusLine(
  urls: readonly string[],
  cluster: string | null,
  { role, quorum, halted, diskFull }: Pick<RegistryStatus, "role" | "quorum" | "halted" | "diskFull">,
): string {
  const where = urls.join(" ");
  if (cluster === null) return `not in a cluster; ${where}`;
  const refused = diskFull === undefined ? null : "the disk is full, so writes are refused";
  const problem = halted ?? (quorum ? refused : "no quorum, so writes are refused");
  const how = problem ?? (role === "leader" ? "leader" : "member");
  return `${cluster}: ${how}; ${where}`;
}
