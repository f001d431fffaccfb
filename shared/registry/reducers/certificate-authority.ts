import { Type } from "typebox";

import { Authority, type ClusterInfo } from "#shared/registry/records/cluster.ts";
import { Timestamp } from "#shared/registry/records/shared-field-schemas.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { done, refuse, recordSet, type Refused } from "./result-types.ts";
import { rule } from "./define-command.ts";

// A renewal with an overlap has three steps: `prepare` adds the next CA to the trusted ones, `switch` makes it the
// issuer, and `retire` ends the trust in the former one.

const { certificate: Chain, key: Key } = Authority.properties;
const ExpectedKey = Type.Union([Key, Type.Null()]);

/**
 * Sets the cluster's CA. `instead_of`, if given, must equal the current CA's `key` (or null), because several agents
 * may create one concurrently. Once set, `forAll` carries over to later CAs. Another certificate ends any overlap:
 * a thief of one CA's key has the others too.
 */
const set = rule(
  { ...Authority.properties, instead_of: Type.Optional(ExpectedKey) },
  (state, { certificate, key, forAll, instead_of: former }) => {
    const { cluster } = state;
    if (cluster === null) return refuse("not_in_cluster", {});
    if (former !== undefined && (cluster.authority?.key ?? null) !== former)
      return refuse("change_refused", {
        what: "change the CA",
        reason: "it was modified concurrently; try again",
      });
    const isForAll = forAll ?? cluster.authority?.forAll;
    const { nextAuthority: _next, formerAuthority: _former, ...alone } = cluster;
    return store(state, {
      ...(cluster.authority?.certificate === certificate ? cluster : alone),
      authority: { certificate, key, ...(isForAll && { forAll: isForAll }) },
    });
  },
);

/** Sets the next CA. `instead_of` is null, or the `key` of the pending one whose key is re-encrypted. */
const prepare = rule(
  { certificate: Chain, key: Key, instead_of: ExpectedKey },
  (state, { certificate, key, instead_of: expected }, { at }) => {
    const { cluster } = state;
    if (cluster?.authority === undefined) return refuse("not_found", { what: "the cluster CA" });
    const { key: pending = null, createdAt = at } = cluster.nextAuthority ?? {};
    if (pending !== expected)
      return refusal(
        "start a renewal of the CA",
        "one is pending; finish it with `muster ca switch`, or end it with `muster ca cancel`",
      );
    if (certificate === cluster.authority.certificate)
      return refusal("start a renewal of the CA", "the cluster already uses this CA");
    return store(state, { ...cluster, nextAuthority: { certificate, key, createdAt } });
  },
);

/** Makes the next CA the issuer. `certificate` is the one that the submitter has checked. */
const switchOver = rule({ certificate: Chain }, (state, { certificate }, { at }) => {
  if (state.cluster?.authority === undefined) return refuse("not_found", { what: "the cluster CA" });
  const { authority } = state.cluster;
  const { nextAuthority: next, ...cluster } = state.cluster;
  if (next?.certificate !== certificate)
    return refusal("switch to the next CA", "it was modified concurrently; try again");
  return store(state, {
    ...cluster,
    authority: { ...authority, certificate, key: next.key },
    formerAuthority: { certificate: authority.certificate, replacedAt: at },
  });
});

const cancel = rule({}, (state) => {
  if (state.cluster?.nextAuthority === undefined)
    return refusal("cancel the renewal of the CA", "none is pending");
  const { nextAuthority: _next, ...cluster } = state.cluster;
  return store(state, cluster);
});

/** Forgets the former CA, if it is still the one that was replaced at `replaced_at`. */
const retire = rule({ replaced_at: Timestamp }, (state, { replaced_at }) => {
  if (state.cluster?.formerAuthority?.replacedAt !== replaced_at)
    return refusal("retire the former CA", "it was modified concurrently; try again");
  const { formerAuthority: _former, ...cluster } = state.cluster;
  return store(state, cluster);
});

function store(state: RegistryState, cluster: ClusterInfo) {
  state.cluster = cluster;
  return done([recordSet("cluster", "")]);
}

function refusal(what: string, reason: string): Refused {
  return refuse("change_refused", { what, reason });
}

export const authorityRules = {
  "authority.set": set,
  "authority.prepare": prepare,
  "authority.switch": switchOver,
  "authority.cancel": cancel,
  "authority.retire": retire,
};
