import { isRecord } from "#shared/lib/json.ts";
import { possibleAddressesOf } from "#shared/registry/queries/workload-references.ts";
import { fnv1a52 } from "#shared/registry/fnv-hash.ts";
import { ADDRESS_PORTS } from "#shared/registry/records/address.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { recordDeleted, recordSet, type Touched } from "./result-types.ts";
import { defineIndex } from "#shared/lib/indexed-map.ts";
import { clustersNamed } from "#shared/registry/queries/scaling-groups.ts";
import type { Instance } from "#shared/registry/records/instance.ts";

/**
 * Reserves and releases ports after a record has changed. `before` and `after` are the addresses that it needed, and
 * that it needs now.
 */
export function updateAddresses(
  state: RegistryState,
  before: readonly string[],
  after: readonly string[],
): readonly Touched[] {
  const released = before.filter((name) => !after.includes(name) && !isNeeded(state, name));
  return [
    ...released.flatMap((name) => (state.addresses.delete(name) ? recordDeleted("addresses", name) : [])),
    ...after.toSorted().flatMap((name) => (state.addresses.has(name) ? [] : reserve(state, name))),
  ];
}

const usersByAddress = defineIndex((one: Instance) => possibleAddressesOf(one));

function isNeeded(state: RegistryState, name: string): boolean {
  return (
    usersByAddress(state.instances).has(name) ||
    clustersNamed(state, name).some((group) => group.desiredState?.https)
  );
}

/** The search starts at a hash of the name, so that a port that was just released seldom leads to another target. */
function reserve({ addresses, policies }: RegistryState, name: string): readonly Touched[] {
  const taken = new Set<unknown>(addresses.values().map(({ port }) => port));
  for (const { spec } of policies.values()) {
    const vip = isRecord(spec["properties"]) ? spec["properties"]["vip"] : undefined;
    if (isRecord(vip)) taken.add(vip["protocol_port"]);
  }
  const [{ first, count }, start] = [ADDRESS_PORTS, fnv1a52(name)];
  for (let i = 0; i < count; i += 1) {
    const port = first + ((start + i) % count);
    if (taken.has(port)) continue;
    addresses.set(name, { name, port });
    return [recordSet("addresses", name)];
  }
  return [];
}
