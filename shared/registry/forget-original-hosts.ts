import { membersByUid } from "#shared/registry/queries/members.ts";
import type { RegisteredNode } from "#shared/registry/records/database-node.ts";
import { recordDeleted, recordSet, type Touched } from "#shared/registry/reducers/result-types.ts";
import type { RegistryState } from "./state.ts";
import { VACANT_PREFIX } from "#shared/registry/queries/rehearsal.ts";

// A rehearsal cannot contact the original hosts, because its registry has neither their addresses nor their identities.

/** A vacant slot's `addr`. Nothing is placed on such a slot, so nothing connects to it. */
const NO_ADDRESS = "0.0.0.0";

/**
 * Replaces each member by a vacant slot, as if an empty host had taken it. Its data is then lost, and a host can join
 * with its uid. The slots have `version`, so that status reports no incomplete upgrade.
 */
export function forgetOriginalHosts(state: RegistryState, version: string): Touched[] {
  const slots = membersByUid(state).flatMap(({ engines: _engines, network: _network, ...original }) => {
    const peer = `${VACANT_PREFIX}${original.uid}-${state.index}`;
    const addresses = { addr: NO_ADDRESS, external_addrs: [], mesh_addrs: [], api_urls: [] };
    state.members.delete(original.peer);
    state.tombstones.set(original.peer, state.index);
    state.members.set(peer, { ...original, ...addresses, peer, software_version: version });
    return [recordDeleted("members", original.peer), recordSet("members", peer)];
  });
  return [...slots, ...forgetReplicaAddresses(state)];
}

/** Earlier configuration versions change too, because a rollback would bring their addresses back. */
function forgetReplicaAddresses({ nodes, configVersions }: RegistryState): Touched[] {
  const names = new Map<string, string>();
  // Versions share the records that they have in common, and snapshots store only the others.
  const changed = new Map<RegisteredNode, RegisteredNode>();
  const unreachable = (node: RegisteredNode): RegisteredNode => {
    const colon = node.uri.lastIndexOf(":");
    const [host, port] = colon < 0 ? [node.uri, ""] : [node.uri.slice(0, colon), node.uri.slice(colon)];
    // RFC 2606 reserves the domain.
    if (!names.has(host)) names.set(host, `original-${names.size + 1}.invalid`);
    const result = changed.get(node) ?? { ...node, uri: `${names.get(host)}${port}` };
    changed.set(node, result);
    return result;
  };
  for (const [uuid, node] of nodes) nodes.set(uuid, unreachable(node));
  for (const [key, version] of configVersions)
    configVersions.set(key, { ...version, nodes: version.nodes.map(unreachable) });
  return [
    ...nodes.keys().map((uuid) => recordSet("nodes", uuid)),
    ...configVersions.keys().map((key) => recordSet("configVersions", String(key))),
  ];
}
