import { Type } from "typebox";

import { Authority } from "#shared/registry/records/cluster.ts";
import { done, refuse } from "#shared/registry/reducers/outcome.ts";
import { ruleSince } from "#shared/registry/reducers/rule.ts";

/** Gives the cluster its certificate authority. `instead_of`: the `key` of the one before, or null; several agents may have made one at the same time. */
const set = ruleSince(
  3,
  { ...Authority.properties, instead_of: Type.Union([Authority.properties.key, Type.Null()]) },
  (state, { certificate, key, forAll, instead_of: former }) => {
    const { cluster } = state;
    if (cluster === null) return refuse("not_in_cluster", {});
    if ((cluster.authority?.key ?? null) !== former)
      return refuse("change_refused", { what: "change the authority", reason: "it has changed meanwhile" });
    state.cluster = { ...cluster, authority: { certificate, key, ...(forAll && { forAll }) } };
    return done([{ topic: "cluster", op: "set", id: "" }]);
  },
);

export const authorityRules = { "authority.set": set };
