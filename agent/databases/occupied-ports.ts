import type { Registry } from "#agent/ports/registry.ts";
import { portBindError } from "#agent/host/supervision/port-bind-check.ts";
import { freePorts, NODE_PORTS, SET_PORTS, usedPorts } from "#shared/databases/plans/port-allocation.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { TAKEN_PORTS_MAX } from "#shared/lib/limits.ts";

const RANGES = [SET_PORTS, NODE_PORTS];

/**
 * Returns the next ports to allocate that other programs use, such as Webmin's 10000 and Usermin's 20000. Also checks
 * `suspectPorts`, which may be allocated already.
 */
export async function takenPorts(
  { registry: { state }, self }: { readonly registry: Pick<Registry, "state">; readonly self: MemberId },
  suspectPorts: readonly number[],
): Promise<readonly number[]> {
  const address = state.members.get(self)?.addr;
  if (address === undefined) return [];
  const used = new Set(usedPorts(state));
  for (const port of suspectPorts) used.delete(port);
  const taken: number[] = [];
  for (const range of RANGES) {
    for (const port of freePorts(used, range).take(TAKEN_PORTS_MAX / RANGES.length)) {
      if ((await portBindError(port, address)) !== "EADDRINUSE") break;
      taken.push(port);
    }
  }
  return taken;
}
