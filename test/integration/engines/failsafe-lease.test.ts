import { afterAll, beforeAll, describe, expect, test, vi } from "vitest";

import { ENGINE_LEASE_MS } from "#shared/lib/limits.ts";
import { APPLICATION } from "#test/support/instances/application-login.ts";
import { RedisClient, TarantoolClient, type TestClient } from "./database-clients.ts";
import { SET, TestHosts, type TestHost } from "./database-hosts-fixture.ts";

// Tests that a primary stays writable without a registry quorum only while all other members of its replica set grant
// it a failsafe lease.

const LONG = { timeout: 40_000, interval: 50 };

describe.each([
  ["tarantool", () => TarantoolClient.start(APPLICATION)],
  ["redis", async () => new RedisClient(APPLICATION)],
] as const)("a %s primary with two replicas and no registry quorum", (engine, makeClient) => {
  const stack = new AsyncDisposableStack();
  let all: TestHosts;
  let client: TestClient;
  let primary: TestHost;

  beforeAll(async () => {
    all = stack.use(await TestHosts.start(engine, 3));
    client = stack.use(await makeClient());
    [primary] = all.hosts as [TestHost];
    await all.apply(primary);
    await vi.waitFor(() => client.write(primary.address, "first", "x"), LONG);
    const others = all.hosts.filter((host) => host !== primary).map(({ uuid }) => uuid);
    await vi.waitFor(() => expect(all.registry.state.masters.get(SET)?.among).toEqual(others), LONG);
    all.registry.quorum = false;
  }, 60_000);
  afterAll(() => stack.disposeAsync(), 60_000);

  test("accepts writes beyond the lease duration", async () => {
    const untilMs = performance.now() + 3 * ENGINE_LEASE_MS;
    for (let n = 0; performance.now() < untilMs; n += 1)
      await client.write(primary.address, `more-${n}`, "x");
  });

  test("rejects writes while a replica's host is unreachable, and resumes afterwards", async () => {
    const [, other] = all.hosts as [TestHost, TestHost];
    all.mesh.cut([other.peer], [primary.peer]);
    await vi.waitFor(() => expect(client.write(primary.address, "late", "x")).rejects.toThrow(), LONG);
    await vi.waitFor(
      async () =>
        expect((await primary.status()).error).toMatch(
          /^the primary cannot accept writes: .*not all replicas agreed/,
        ),
      LONG,
    );
    all.mesh.heal();
    await vi.waitFor(() => client.write(primary.address, "again", "x"), LONG);
  });
});
