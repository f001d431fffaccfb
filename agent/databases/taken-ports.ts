import type { Registry } from "#agent/ports/registry.ts";
import { whyTaken } from "#agent/supervision/free-port.ts";
import { freePorts, OWN_PORTS, SET_PORTS, usedPorts } from "#shared/databases/founding.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { TAKEN_PORTS_MAX } from "#shared/lib/limits.ts";

const RANGES = [SET_PORTS, OWN_PORTS];

/**
 * Returns the ports next in line for allocation that other programs use on this host, such as Webmin's 10000 and
 * Usermin's 20000.
 *
 * @param suspectPort An already allocated port to check too.
 */
export async function takenPorts(
  { registry: { state }, self }: { readonly registry: Pick<Registry, "state">; readonly self: MemberId },
  doubted?: number,
): Promise<readonly number[]> {
  const address = state.members.get(self)?.addr;
  if (address === undefined) return [];
  const used = new Set(usedPorts(state));
  if (doubted !== undefined) used.delete(doubted);
  const taken: number[] = [];
  for (const range of RANGES) {
    for (const port of freePorts(used, range).take(TAKEN_PORTS_MAX / RANGES.length)) {
      if ((await whyTaken(port, address)) !== "EADDRINUSE") break;
      taken.push(port);
    }
  }
  return taken;
}
