import { Type } from "typebox";

import { isWorkloadRange, rangeOf, subnetFor } from "#shared/model/network-range.ts";
import { clusterRangeOf } from "#shared/registry/queries/member-networks.ts";
import { ALL_UIDS, TunnelEndpoint } from "#shared/registry/records/member.ts";
import { Peer } from "#shared/registry/records/shared-field-schemas.ts";
import { rule } from "./define-command.ts";
import { done, recordSet, refuse } from "./result-types.ts";

const Body = {
  peer: Peer,
  /** The range that the host proposes. Unless it `isConfigured`, the one that other hosts have wins. */
  range: Type.String({ maxLength: 18 }),
  isConfigured: Type.Boolean(),
  /** Absent if the host cannot run WireGuard. */
  tunnel: Type.Optional(TunnelEndpoint),
};

/** Gives a host its subnet, and publishes its tunnel's key. */
const setNetwork = rule(Body, (state, { peer, range: proposed, isConfigured, tunnel }) => {
  const member = state.members.get(peer);
  if (member === undefined) return refuse("member_not_found", { peer });
  if (!isWorkloadRange(proposed))
    return refuse("bad_request", { field: "range", rule: "must be a private /12" });
  const range = isConfigured ? proposed : (clusterRangeOf(state) ?? proposed);
  const taken = new Set(state.members.values().flatMap(({ network }) => (network ? [network.subnet] : [])));
  const { subnet: before } = member.network ?? {};
  const subnet =
    before !== undefined && rangeOf(before) === range ? before : subnetFor(range, member.uid, taken);
  if (subnet === null)
    return refuse("bad_request", { field: "range", rule: "has no subnet left for this host" });
  // Hosts that join from now on have never reached this one outside the tunnel.
  const directUpTo = tunnel ? Math.min(member.directUpTo ?? 0, state.nextUid - 1) : ALL_UIDS;
  const network = { subnet, ...(tunnel && { tunnel: { key: tunnel.key, port: tunnel.port } }) };
  state.members.set(peer, { ...member, network, ...(directUpTo > 0 && { directUpTo }) });
  return done([recordSet("members", peer)]);
});

export const memberNetworkRules = { "member.set_network": setNetwork };
