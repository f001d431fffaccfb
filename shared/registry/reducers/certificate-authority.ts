import { Type } from "typebox";

import { Authority } from "#shared/registry/records/cluster.ts";
import { done, refuse, recordSet } from "./result-types.ts";
import { ruleSince } from "./define-command.ts";

/**
 * Sets the cluster's CA. `instead_of`, if given, must equal the current CA's `key` (or null), because several agents
 * may create one concurrently. Once set, `forAll` carries over to later CAs.
 */
const set = ruleSince(
  3,
  { ...Authority.properties, instead_of: Type.Optional(Type.Union([Authority.properties.key, Type.Null()])) },
  (state, { certificate, key, forAll, instead_of: former }) => {
    const { cluster } = state;
    if (cluster === null) return refuse("not_in_cluster", {});
    if (former !== undefined && (cluster.authority?.key ?? null) !== former)
      return refuse("change_refused", { what: "change the authority", reason: "it has changed meanwhile" });
    const isForAll = forAll ?? cluster.authority?.forAll;
    state.cluster = { ...cluster, authority: { certificate, key, ...(isForAll && { forAll: isForAll }) } };
    return done([recordSet("cluster", "")]);
  },
);

export const authorityRules = { "authority.set": set };
