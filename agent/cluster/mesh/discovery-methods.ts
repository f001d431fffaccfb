import type { Log } from "#agent/ports/log.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { DiscoveryMethod } from "./peer-discovery.ts";
import type { MeshNode } from "./libp2p-node.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { ipv4Endpoints } from "./multiaddrs.ts";
import { MulticastDiscovery } from "./multicast-discovery.ts";
import { SeedDiscovery, type Seed } from "./seed-discovery.ts";

export interface DiscoveryOptions {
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

export function createDiscoveryMethods(
  { log, self, node, hint }: Deps,
  options: DiscoveryOptions,
): readonly DiscoveryMethod[] {
  const { seeds = [], beacon = false } = options;
  const methods: DiscoveryMethod[] = [];
  if (seeds.length > 0) {
    const dial: ConstructorParameters<typeof SeedDiscovery>[0]["dial"] = async (address, signal) => {
      const running = node();
      if (running === null) throw new AppError("peer_unreachable", { peer: address.toString() });
      return running.dial(address, { force: true, signal });
    };
    methods.push(new SeedDiscovery({ log, dial, onFound: hint }, { seeds }));
  }
  if (beacon) {
    const endpoints = (): ReturnType<typeof ipv4Endpoints> =>
      ipv4Endpoints(node()?.services.listening() ?? []);
    methods.push(new MulticastDiscovery({ log, self, endpoints, onAnnouncement: hint }));
  }
  return methods;
}
