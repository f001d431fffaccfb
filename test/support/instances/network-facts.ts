import type { NetworkFacts } from "#shared/cluster/network/host-plan.ts";
import type { Member } from "#shared/registry/records/member.ts";
import type { RegistryLog } from "#test/support/registry-log.ts";

export const keyOf = (uid: number): string => `${String(uid).padStart(43, "A")}=`;

/** Records each host's subnet, and its tunnel unless its uid is in `without`. */
export function registerNetworks(log: RegistryLog, without: readonly number[] = []): void {
  for (const { peer, uid } of log.state.members.values()) {
    const tunnel = !without.includes(uid) && { tunnel: { key: keyOf(uid), port: 9445 } };
    log.must({ type: "member.set_network", peer, range: "10.208.0.0/12", isConfigured: false, ...tunnel });
  }
}

/** Returns the facts of a host with a tunnel and default settings. */
export function networkFactsOf(self: Member, changes: Partial<NetworkFacts> = {}): NetworkFacts {
  return {
    self,
    subnet: self.network?.subnet ?? "10.208.16.0/22",
    tunnel: { port: 9445, mtu: 1420, agentPorts: [9443, 9444] },
    proven: [],
    narrow: [],
    networks: [],
    hasDirectDatabases: false,
    listeningPorts: [],
    openPorts: [],
    discoveryPorts: [],
    hasPrivateProxyPorts: true,
    proxyAddress: self.addr,
    resolver: null,
    attachments: {},
    ownPorts: new Map(),
    permits: [],
    known: {},
    addresses: {},
    ...changes,
  };
}
