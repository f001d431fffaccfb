import type { Log } from "#agent/ports/log.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { Search } from "./finder.ts";
import type { MeshNode } from "./node.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { ipv4Places } from "./addresses.ts";
import { Beacon } from "./beacon.ts";
import { Seeds, type Seed } from "./seeds.ts";

export interface SearchOptions {
  /** Seed addresses for finding members whose address has changed. */
  readonly seeds?: readonly Seed[];
  /** Whether to use multicast discovery on the local network while members are missing. */
  readonly beacon?: boolean;
}

interface Deps {
  readonly log: Log;
  readonly self: MemberId;
  /** Returns the libp2p node, or null while it is not running. */
  readonly node: () => MeshNode | null;
  /** Reports a possible address of a peer. */
  readonly hint: (peer: MemberId, address: string) => void;
}

export function searchesOf({ log, self, node, hint }: Deps, options: SearchOptions): readonly Search[] {
  const { seeds = [], beacon = false } = options;
  const searches: Search[] = [];
  if (seeds.length > 0) {
    const dial: ConstructorParameters<typeof Seeds>[0]["dial"] = async (address, signal) => {
      const running = node();
      if (running === null) throw new AppError("peer_unreachable", { peer: address.toString() });
      return running.dial(address, { force: true, signal });
    };
    searches.push(new Seeds({ log, dial, found: hint }, { seeds }));
  }
  if (beacon) {
    const places = (): ReturnType<typeof ipv4Places> => ipv4Places(node()?.services.listening() ?? []);
    searches.push(new Beacon({ log, self, places, heard: hint }));
  }
  return searches;
}
