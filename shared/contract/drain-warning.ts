import type { HostRow } from "./issues-and-diagnostics.ts";

/** Warns if the hosts that stay in service after a drain are too few for a quorum. */
export function quorumWarning(
  hosts: readonly Pick<HostRow, "name" | "role" | "out_of_service">[],
  drained: string,
): string | null {
  const voters = hosts.filter(({ role }) => role === "leader" || role === "voter");
  const staying = hosts.filter(({ name, out_of_service: out }) => name !== drained && out === null);
  if (staying.length > voters.length / 2) return null;
  return "most voters are out of service; to keep the quorum, run `muster role HOST offline` for each before you shut it down";
}
