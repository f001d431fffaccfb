import { afterEach, beforeEach, describe, expect, test } from "vitest";

import { authRateLimitKeys } from "#agent/cluster/bootstrap/admission/auth-rate-limits.ts";
import { decodeToken, encodeToken } from "#agent/cluster/bootstrap/protocol/join-token-encoding.ts";
import type { Wire } from "#agent/ports/mesh-transport.ts";
import { FakeHost, FIRST_PEER, proofs } from "#test/unit/agent/cluster/bootstrap/fake-host.ts";
import { DISCONNECT } from "#test/unit/agent/cluster/bootstrap/fake-join-network.ts";
import {
  attemptJoin,
  errorState,
  JoinFixture,
  joinWith,
} from "#test/unit/agent/cluster/bootstrap/join-fixture.ts";

const withMessage = (message: RegExp) => ({ message: expect.stringMatching(message) });

let fixture: JoinFixture;
let joiner: FakeHost;
beforeEach(async () => {
  fixture = await JoinFixture.create();
  joiner = await fixture.createJoiner("12D3KooWJoiner");
});
afterEach(() => fixture[Symbol.asyncDispose]());

const members = (): number => fixture.registry.state.members.size;

describe("with a token", () => {
  test("a host joins without a password, an address or a name", async () => {
    const { id, token } = await fixture.token();
    expect(await attemptJoin(joiner, joinWith({ token }))).toMatchObject({ name: "completed" });
    expect(joiner.driver.uid).toBe(2);
    expect(fixture.registry.state.tokens.get(id)).toMatchObject({ usedBy: joiner.peer });
    expect(joiner.disk.durable.cluster).toMatchObject({
      clusterId: fixture.registry.state.cluster?.id,
      contacts: [{ peer: FIRST_PEER }],
    });
  });

  test("a host joins without delay despite failed password attempts from its address", async () => {
    fixture.joinNetwork.sourceOf = () => "10.0.0.2";
    const { guesses } = fixture.sponsorHost;
    const by = (n: number) =>
      authRateLimitKeys({ remote: `12D3KooWGuesser${n}`, source: "10.0.0.2" }, "password");
    const isWrong = (right: boolean): boolean => !right;
    for (let n = 0; n < 120; n += 1) await guesses.attempt(by(n), async () => false, isWrong);
    // One more failure blocks all throttled callers, since the fake clock never advances.
    await guesses.attempt(by(120), async () => false, isWrong);
    const { token } = await fixture.token();
    expect(await attemptJoin(joiner, joinWith({ token }))).toMatchObject({ name: "completed" });
  });

  test("never sends, stores or logs the secret", async () => {
    const { token } = await fixture.token();
    const messages: Wire[] = [];
    fixture.joinNetwork.intercept = ({ body }) => {
      messages.push(body);
      return body;
    };
    await attemptJoin(joiner, joinWith({ token }));
    expect(messages).toHaveLength(5);
    const everything = JSON.stringify([
      messages,
      joiner.disk.durable,
      joiner.log.lines,
      fixture.sponsorHost.disk.durable,
      fixture.sponsorHost.log.lines,
      [...fixture.registry.state.tokens],
    ]);
    const { secret } = decodeToken(token);
    for (const hidden of [token, token.slice(8, 60), secret, secret.slice(0, 20)]) {
      expect(everything).not.toContain(hidden);
    }
  });

  test("rejects a second host and names the host that used the token", async () => {
    const { token } = await fixture.token();
    await attemptJoin(joiner, joinWith({ token }));
    const other = await fixture.createJoiner("12D3KooWOther");
    expect(await attemptJoin(other, joinWith({ token }))).toMatchObject(
      errorState("access_denied", withMessage(/already used by host-Joiner;/)),
    );
    expect(members()).toBe(2);
  });

  test.each([1, 2, 3, 4, 5])("admits exactly one of two concurrent hosts (run %i)", async () => {
    const { token } = await fixture.token();
    const other = await fixture.createJoiner("12D3KooWOther");
    const ends = await Promise.all([joiner, other].map((host) => attemptJoin(host, joinWith({ token }))));
    expect(ends.map(({ name }) => name).toSorted()).toEqual(["completed", "error"]);
    expect(ends.find(({ name }) => name === "error")).toMatchObject(
      errorState("access_denied", withMessage(/was already used by/)),
    );
    expect(members()).toBe(2);
  });

  test("the registry admits only one host if both authenticate before either commits", async () => {
    const { token } = await fixture.token();
    const other = await fixture.createJoiner("12D3KooWOther");
    const submit = fixture.registry.submit.bind(fixture.registry);
    const both = Promise.withResolvers<void>();
    let waiting = 0;
    fixture.registry.submit = async (...args) => {
      waiting += 1;
      if (waiting === 2) both.resolve();
      await both.promise;
      return submit(...args);
    };
    const ends = await Promise.all([joiner, other].map((host) => attemptJoin(host, joinWith({ token }))));
    expect(ends.map(({ name }) => name).toSorted()).toEqual(["completed", "error"]);
    expect(ends.find(({ name }) => name === "error")).toMatchObject(
      errorState("access_denied", withMessage(/was already used by host-\w+;/)),
    );
    expect(members()).toBe(2);
  });

  test("an interrupted join can reuse the token and gets the same uid", async () => {
    const { token } = await fixture.token();
    fixture.joinNetwork.intercept = ({ count, body }) => (count === 4 ? DISCONNECT : body);
    expect(await attemptJoin(joiner, joinWith({ token }))).toMatchObject(errorState("connect_error"));
    expect(members()).toBe(2);
    fixture.joinNetwork.intercept = ({ body }) => body;
    expect(await attemptJoin(joiner, joinWith({ token }))).toMatchObject({ name: "completed" });
    expect(joiner.driver.uid).toBe(2);
  });

  test("rejects an expired token", async () => {
    const { token } = await fixture.token(60_000);
    fixture.sponsorHost.clock.jumpWall(60_001);
    joiner.clock.jumpWall(60_001);
    expect(await attemptJoin(joiner, joinWith({ token }))).toMatchObject(
      errorState("access_denied", withMessage(/has expired/)),
    );
    expect(members()).toBe(1);
  });

  test("rejects a revoked token", async () => {
    const { id, token } = await fixture.token();
    await fixture.registry.submit({ type: "token.revoke", id }, { by: "admin" });
    expect(await attemptJoin(joiner, joinWith({ token }))).toMatchObject(
      errorState("access_denied", withMessage(/does not know this join token; it may have been revoked/)),
    );
    expect(members()).toBe(1);
  });

  test("counts a wrong secret as a failed attempt and still accepts the right one", async () => {
    const { token } = await fixture.token();
    const content = decodeToken(token);
    const guess = (): string => encodeToken({ ...content, secret: proofs.tokens.generate().secret });
    for (let i = 0; i < 10; i += 1) {
      expect(await attemptJoin(joiner, joinWith({ token: guess() }))).toMatchObject(
        errorState("access_denied"),
      );
    }
    expect(members()).toBe(1);
    const [own] = authRateLimitKeys({ remote: joiner.peer, source: "" }, "token");
    expect(own !== undefined && fixture.sponsorHost.guesses.isThrottled(own)).toBe(true);
    expect(await attemptJoin(joiner, joinWith({ token }))).toMatchObject({ name: "completed" });
  });

  test("looks up an unknown token again after a read barrier", async () => {
    const { id, token } = await fixture.token();
    const { tokens } = fixture.registry.state;
    const known = tokens.get(id);
    if (known === undefined) throw new Error("it was made");
    tokens.delete(id);
    const barrier = fixture.registry.readBarrier.bind(fixture.registry);
    fixture.registry.readBarrier = (...args) => {
      tokens.set(id, known);
      return barrier(...args);
    };
    expect(await attemptJoin(joiner, joinWith({ token }))).toMatchObject({ name: "completed" });
  });
});

describe("peer selection with a token", () => {
  /** Registers a fake peer and returns the list of opening messages it receives. */
  function recordOpenings(peer: string): string[] {
    const received: string[] = [];
    fixture.joinNetwork.handlers.set(peer, async (channel) => {
      received.push(JSON.stringify(await channel.receive({ timeoutMs: 1000 })));
    });
    return received;
  }

  test("never contacts a peer that the token does not list", async () => {
    const { token } = await fixture.token();
    fixture.joinNetwork.handlers.delete(FIRST_PEER); // Make the real sponsor unreachable.
    const received = recordOpenings("12D3KooWEvil");
    const evil = Object.assign(Object.create(FakeHost.prototype) as FakeHost, { peer: "12D3KooWEvil" });
    joiner.agents.set("10.0.0.66", evil);
    const end = await attemptJoin(joiner, joinWith({ token }, { nodes: ["10.0.0.66"] }));
    expect(end).toMatchObject(errorState("connect_error"));
    expect(JSON.stringify(end)).toContain("(12D3KooWEvil) is not listed in the join token");
    expect(received).toEqual([]);
  });

  test("reaches a listed peer at a new address given in the request", async () => {
    const { token } = await fixture.token();
    const openJoin = joiner.transport.openJoin.bind(joiner.transport);
    let calls = 0;
    joiner.transport.openJoin = (...args) => {
      calls += 1;
      if (calls === 1) return openJoin({ peer: "nobody", meshAddrs: [] }, args[1]);
      return openJoin(...args);
    };
    expect(await attemptJoin(joiner, joinWith({ token }, { nodes: ["10.0.0.1"] }))).toMatchObject({
      name: "completed",
    });
    expect(calls).toBe(2);
  });

  test("reports each address and cause if none is reachable", async () => {
    const { token } = await fixture.token();
    fixture.joinNetwork.handlers.delete(FIRST_PEER);
    const end = await attemptJoin(joiner, joinWith({ token }));
    expect(end).toMatchObject(
      errorState("connect_error", { tried: [{ address: "/ip4/10.0.0.1/tcp/9444" }] }),
    );
    expect(JSON.stringify(end)).toContain("mesh connection failed (/ip4/10.0.0.1/tcp/9444): ");
  });

  test("aborts if the peer now belongs to another cluster", async () => {
    const { token } = await fixture.token();
    const messages: Wire[] = [];
    fixture.joinNetwork.intercept = ({ count, body }) => {
      messages.push(body);
      return count === 1 ? { ...(body as object), cluster_id: "other" } : body;
    };
    expect(await attemptJoin(joiner, joinWith({ token }))).toMatchObject(
      errorState("access_denied", withMessage(/was not issued by the remote agent's cluster/)),
    );
    expect(messages).toHaveLength(2); // The joiner sent no proof.
  });

  test("rejects a malformed token before contacting any peer", async () => {
    const received = recordOpenings(FIRST_PEER);
    const end = await attemptJoin(joiner, joinWith({ token: "muster1.rubbish" }));
    expect(end).toMatchObject(errorState("config_error", { field: "credentials.token" }));
    expect(JSON.stringify(end)).not.toContain("rubbish");
    expect(received).toEqual([]);
  });
});

test("rejects a replayed token handshake from any peer", async () => {
  const { token } = await fixture.token();
  const messages: Wire[] = [];
  fixture.joinNetwork.intercept = ({ count, from, body }) => {
    if (from === joiner.peer) messages.push(body);
    return count === 2 ? DISCONNECT : body;
  };
  expect(await attemptJoin(joiner, joinWith({ token }))).toMatchObject(errorState("connect_error"));
  expect(messages).toHaveLength(2); // The hello and proof messages.
  fixture.joinNetwork.intercept = ({ body }) => body;

  const waiting = { timeoutMs: 5000 };
  for (const peer of [joiner.peer, "12D3KooWEvil"]) {
    const transport = fixture.joinNetwork.transportOf(peer, []);
    await using channel = await transport.openJoin(
      { peer: FIRST_PEER, meshAddrs: [] },
      AbortSignal.timeout(5000),
    );
    await channel.send(messages[0] ?? null);
    const response = await channel.receive(waiting);
    if (typeof response === "object" && response !== null && "refused" in response) continue;
    await channel.send(messages[1] ?? null);
    expect(await channel.receive(waiting)).toMatchObject({ refused: { code: "access_denied" } });
  }
  expect(members()).toBe(1);
});
