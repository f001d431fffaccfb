import { afterEach, beforeEach, expect, test, vi } from "vitest";

import { ADMIN, FakeApi, seedFacts } from "#test/support/fakes/fake-api.ts";

// Native API guarantees that automated clients rely on. See docs/reference/api/native.md.

let api: FakeApi;
beforeEach(async () => {
  api = new FakeApi();
});
afterEach(async () => {
  await api[Symbol.asyncDispose]();
});

function send(method: "GET" | "POST" | "DELETE", path: string, more: Record<string, string> = {}) {
  return api.app.inject({ method, url: `/muster/v1/${path}`, headers: { ...ADMIN, ...more } });
}

test("health/ready honours the writes and max_age parameters", async () => {
  const ready = async (query: string) => {
    const { statusCode, body } = await send("GET", `health/ready${query}`);
    return [statusCode, (JSON.parse(body) as { reason?: string | null }).reason];
  };
  expect(await ready("")).toEqual([200, null]);
  expect(await ready("?writes=true")).toEqual([503, "this host is not in a cluster"]);
  await api.createCluster();
  expect(await ready("?writes=true&max_age=10s")).toEqual([200, null]);
  const status = { ...api.registry.status(), quorum: false, leader: null, ageMs: 30_000 };
  vi.spyOn(api.registry, "status").mockReturnValue(status);
  expect(await ready("")).toEqual([200, null]);
  expect(await ready("?writes=true")).toEqual([
    503,
    "writes are refused: a quorum of voters cannot be reached",
  ]);
  expect(await ready("?max_age=10s")).toEqual([503, "this agent's copy of the registry is 30 s old"]);
  expect(await ready("?max_age=1m")).toEqual([200, null]);
  expect((await send("GET", "health/ready?max_age=soon")).statusCode).toBe(400);
});

test("rejects removal by a number that is one host's name and another's uid", async () => {
  await api.createCluster();
  const peer = await api.addMember();
  const member = api.registry.state.members.get(peer);
  if (member === undefined) throw new Error("no member");
  api.registry.state.members.set(peer, { ...member, name: "1" });
  const response = await send("DELETE", "members/1?force=true");
  expect([response.statusCode, api.removals]).toEqual([400, []]);
  expect((await send("GET", "hosts/2")).json()).toMatchObject({ peer });
});

test("finds a host case-insensitively and by its current hostname", async () => {
  await api.createCluster();
  const peer = await api.addMember();
  expect((await send("GET", "hosts/HOST-2.")).json()).toMatchObject({ peer });
  const facts = seedFacts();
  facts.static.os.hostname = "web-7";
  api.membership.receive({ peer, name: "host-2", facts, apiUrls: [], meshAddrs: [] });
  expect((await send("GET", "hosts/web-7")).json()).toMatchObject({ peer, name: "host-2" });
});

test("repeating a token request with the same idempotency key returns 422", async () => {
  await api.createCluster();
  const key = { "idempotency-key": "once" };
  expect((await send("POST", "tokens", key)).statusCode).toBe(201);
  const again = await send("POST", "tokens", key);
  expect([again.statusCode, again.body]).toEqual([422, expect.stringContaining("revoke that token")]);
  expect(api.registry.state.tokens.size).toBe(1);
});
