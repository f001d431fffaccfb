import { runToCompletion, type Steps } from "#shared/lib/time-slicing.ts";
import { ownsMemberSlot } from "#shared/registry/queries/members.ts";
import { rackIds } from "#shared/registry/queries/racks.ts";
import type { RegistryState } from "./state.ts";
import { COLLECTIONS, recordsOf, type Collection } from "./tables.ts";
import { usersOf } from "./queries/volumes.ts";

/** Lists violated registry invariants. Runs on snapshot load, so a corrupt one is rejected, not propagated. */
export function invariantViolations(state: Readonly<RegistryState>): readonly string[] {
  return runToCompletion(invariantViolationsInSteps(state));
}

export function* invariantViolationsInSteps(state: Readonly<RegistryState>): Steps<readonly string[]> {
  const out: string[] = [];
  for (const collection of COLLECTIONS) yield* checkCollection(state, collection, out);
  checkMembers(state, out);
  yield;
  checkZones(state, out);
  yield;
  checkReplicaSets(state, out);
  checkPrimaries(state, out);
  yield;
  checkInstances(state, out);
  checkVolumes(state, out);
  yield;
  checkScalingGroups(state, out);
  yield;
  const { cluster, users, tokens, sessions } = state;
  if (cluster !== null && ![...users.values()].some(({ role }) => role === "admin")) {
    out.push("there is no administrator");
  }
  for (const { id, createdAt, expiresAt, usedBy, usedAt } of tokens.values()) {
    if ((usedBy === null) !== (usedAt === null)) out.push(`the token ${id} is used and not used`);
    const inTime = usedAt === null || (usedAt >= createdAt && usedAt < expiresAt);
    if (createdAt >= expiresAt || !inTime) out.push(`the token ${id} was used out of its time`);
  }
  for (const { ack, results } of sessions.values()) {
    for (const seq of results.keys()) if (seq < ack) out.push(`the response ${seq} should have been evicted`);
    yield;
  }
  return out;
}

/** Checks a collection's unique fields, and that its IDs are below the next counter value. */
function* checkCollection(
  state: Readonly<RegistryState>,
  { name, table, counter }: Collection,
  out: string[],
): Steps<undefined> {
  const records = recordsOf(state, name);
  for (const field of table.unique) {
    const seen = new Set<unknown>();
    for (const record of records.values()) {
      seen.add(record[field]);
      if (seen.size % RECORDS_PER_STEP === 0) yield;
    }
    if (seen.size !== records.size) out.push(`two ${field}s of ${name} are equal`);
  }
  if (counter === null || table.counter === undefined) return undefined;
  const { field } = table.counter;
  for (const record of records.values()) {
    if (Number(record[field]) >= state[counter]) {
      out.push(`the ${field} ${String(record[field])} of ${name} is not below the next one`);
    }
  }
  return undefined;
}

const RECORDS_PER_STEP = 512;

function checkMembers(
  { cluster, members, tombstones, groups }: Readonly<RegistryState>,
  out: string[],
): void {
  for (const member of members.values()) {
    const { peer, failedAt, rack_id, group } = member;
    if (tombstones.has(peer)) out.push(`${peer} is a member and removed`);
    if (failedAt !== null && !ownsMemberSlot(member))
      out.push(`${peer} has failed without ever having taken part`);
    if (cluster?.rackAware === true && rack_id === null)
      out.push(`${peer} has no rack in a rack-aware cluster`);
    if (group !== undefined && !groups.has(group)) out.push(`${peer} is in the missing group ${group}`);
  }
  const racks = rackIds({ members }).map((rackId) => rackId.toLowerCase());
  if (new Set(racks).size !== racks.length) out.push("two racks differ only in spelling");
}

function checkZones({ zones, weights, nodes }: Readonly<RegistryState>, out: string[]): void {
  for (const [from, row] of Object.entries(weights)) {
    for (const id of [from, ...Object.keys(row)]) {
      if (!zones.has(Number(id))) out.push(`the weights name the missing zone ${id}`);
    }
  }
  for (const { uuid, zoneId } of nodes.values()) {
    if (!zones.has(zoneId)) out.push(`the node ${uuid} is in the missing zone ${zoneId}`);
  }
}

function checkReplicaSets({ replicaSets, routers, nodes }: Readonly<RegistryState>, out: string[]): void {
  const taken = new Set<string>();
  for (const { uuid: set, master, nodes: own } of replicaSets.values()) {
    if (!own.some(({ uuid, off }) => uuid === master && !off)) out.push(`${set} has no primary`);
    for (const { uuid } of own) {
      if (!nodes.has(uuid)) out.push(`${uuid} of the replica set ${set} is not registered`);
      if (taken.has(uuid)) out.push(`the node ${uuid} is in two replica sets`);
      taken.add(uuid);
    }
  }
  for (const uuid of routers.keys()) if (!nodes.has(uuid)) out.push(`the router ${uuid} is not registered`);
}

function checkScalingGroups(state: Readonly<RegistryState>, out: string[]): void {
  const { scalingGroups, groupNodes, profiles, policies, receivers } = state;
  const taken = new Set<string>();
  const open = [...state.departures.values()].filter(({ waits }) => waits);
  for (const cluster of scalingGroups.values()) {
    const { id, profile, minSize, maxSize, desired } = cluster;
    const { stable = null } = cluster.desiredState ?? {};
    if (stable !== null && !profiles.has(stable.profile))
      out.push(`the scaling group ${id} has the missing stable profile ${stable.profile}`);
    const departing = open.filter(({ action }) => action === cluster.action).length;
    if (departing !== cluster.waiting)
      out.push(`the scaling group ${id} waits for ${cluster.waiting} nodes to go, not for ${departing}`);
    if (!profiles.has(profile)) out.push(`the scaling group ${id} has the missing profile ${profile}`);
    if (desired < minSize || (maxSize >= 0 && desired > maxSize))
      out.push(`the scaling group ${id} is to have ${desired} nodes, from ${minSize} to ${maxSize}`);
    for (const { policy } of cluster.policies)
      if (!policies.has(policy)) out.push(`the scaling group ${id} has the missing policy ${policy}`);
  }
  for (const { id, cluster, index, profile } of groupNodes.values()) {
    if (!profiles.has(profile)) out.push(`the group node ${id} has the missing profile ${profile}`);
    if (cluster === null) continue;
    if (!scalingGroups.has(cluster)) out.push(`the group node ${id} is in the missing cluster ${cluster}`);
    if (taken.has(`${cluster} ${index}`)) out.push(`two nodes of ${cluster} have the number ${index}`);
    taken.add(`${cluster} ${index}`);
  }
  for (const { id, group } of state.releases.values())
    if (!scalingGroups.has(group)) out.push(`the release ${id} has a missing scaling group`);
  for (const { id, cluster } of state.departures.values())
    if (!scalingGroups.has(cluster)) out.push(`the departure ${id} has the missing cluster ${cluster}`);
  for (const { key, cluster } of receivers.values())
    if (cluster !== null && !scalingGroups.has(cluster))
      out.push(`the receiver ${key} has the missing cluster ${cluster}`);
}

function checkPrimaries({ masters, index }: Readonly<RegistryState>, out: string[]): void {
  for (const { replicaset, term, node, next, released } of masters.values()) {
    if (node !== null && (next !== null || released))
      out.push(`${replicaset} has a primary and looks for one`);
    if (next !== null && released)
      out.push(`the next primary of ${replicaset} has no former primary to wait for`);
    if (term > index) out.push(`the primary of ${replicaset} has the term ${term} of a later entry`);
  }
}

function checkInstances({ instances, index }: Readonly<RegistryState>, out: string[]): void {
  for (const { name, host, next, former, released, source, term, unfencedAt } of instances.values()) {
    if (host !== null && (next !== null || released)) out.push(`${name} has a host and looks for one`);
    if (host === null && !released && former === null)
      out.push(`${name} waits for a release but has no former host`);
    if (released && unfencedAt !== undefined) out.push(`${name} is released, but may run without a lease`);
    if (source !== null && source === host)
      out.push(`the disks of ${name} are on their way to where they are`);
    if (term > index) out.push(`the host of ${name} has the term ${term} of a later entry`);
  }
}

function checkVolumes(state: Readonly<RegistryState>, out: string[]): void {
  for (const volume of state.volumes.values()) {
    const { id, name, of, host, replica } = volume;
    if ((name === undefined) === (of === undefined))
      out.push(`the volume ${id} needs either a name or an instance`);
    if (replica?.host === host) out.push(`both copies of the volume ${id} are on one host`);
    for (const user of usersOf(state, volume))
      if (user.host !== host) out.push(`${user.name} is away from the volume ${id}`);
  }
}
