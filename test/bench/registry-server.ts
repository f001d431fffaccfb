import { syntheticMember, serveUntilParentEnds } from "#test/bench/server-helpers.ts";
import { FakeApi } from "#test/support/fakes/fake-api.ts";

// Serves the real API over a single-node registry filled with the given number of registered nodes, to measure reads in
// a large cluster without running its hosts. Prints its URL and exits with its parent.

const nodes = Number(process.argv[2]);

await using api = new FakeApi();
// The test logger retains every line, and a benchmark produces millions.
api.log.debug = () => undefined;
await api.createCluster();
const submit = api.registry.submit.bind(api.registry);
await submit({ type: "zone.create", name: "bench" }, { by: "bench" });
for (let i = 2; i <= nodes; i += 1) {
  await submit({ type: "member.add", member: syntheticMember(i) }, { by: "bench" });
}
for (const { uuid, name } of api.registry.state.members.values()) {
  const logins = { user: "user1:pass1", cfg: { listen: "0.0.0.0:3301" } };
  await submit({ type: "node.register", zone_id: 1, uuid, uri: `${name}:3301`, ...logins }, { by: "bench" });
}
if (api.registry.state.nodes.size !== nodes)
  throw new Error(`${api.registry.state.nodes.size} nodes registered`);

await serveUntilParentEnds(api);
