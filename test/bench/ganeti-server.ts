import { syntheticMember, serveUntilParentEnds } from "#test/bench/server-helpers.ts";
import { FakeApi, seedFacts } from "#test/support/fakes/fake-api.ts";
import { makeInstanceSpec } from "#test/support/instances/instance-builders.ts";

// Serves the real API over a single-node registry filled with the numbers of nodes and instances given as arguments.
// All instances are reported as running. Prints its URL and exits with its parent.

const [nodes = 1, instances = 0] = process.argv.slice(2).map(Number);

await using api = new FakeApi();
// The test logger retains every line, and a benchmark produces millions.
api.log.debug = () => undefined;
await api.createCluster();
const { registry, membership } = api;
const submit = registry.submit.bind(registry);
const by = { by: "agent" };
for (let i = 2; i <= nodes; i += 1) {
  const member = syntheticMember(i);
  await submit({ type: "member.add", member }, by);
  await submit({ type: "member.activate", peer: member.peer }, by);
}
const members = [...registry.state.members.values()];
for (let i = 0; i < instances; i += 1) {
  const { nics, ...spec } = makeInstanceSpec(i);
  const mac = `aa:00:${(i >> 16).toString(16).padStart(2, "0")}:00:${((i >> 8) & 255).toString(16).padStart(2, "0")}:${(i & 255).toString(16).padStart(2, "0")}`;
  const nicsWithMac = nics.map((nic) => ({ ...nic, mac }));
  const host = members[i % members.length]?.peer ?? null;
  await submit({ type: "instance.create", ...spec, nics: nicsWithMac, host }, by);
}
const placed = Map.groupBy(registry.state.instances.values(), ({ host }) => host);
for (const { peer, name, api_urls: apiUrls, mesh_addrs: meshAddrs } of members) {
  const own = placed.get(peer) ?? [];
  const reports = own.map(({ uuid }) => ({ uuid, state: "up" as const, memory: 128, vcpus: 1, why: "" }));
  const offer = {
    systems: [{ name: "web", kind: "process" as const }],
    shared: null,
    limits: "none" as const,
  };
  const hostReport = { ...offer, used: 0, instances: reports };
  membership.receive({ peer, name, facts: seedFacts(), apiUrls, meshAddrs, instances: hostReport });
}
if (registry.state.instances.size !== instances)
  throw new Error(`${registry.state.instances.size} instances made`);
await serveUntilParentEnds(api);
