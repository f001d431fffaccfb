import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterEach, beforeEach, describe, expect, test } from "vitest";

import { authenticate } from "#agent/cluster/bootstrap/joining/join-client.ts";
import { createJoinProver } from "#agent/cluster/bootstrap/joining/client-auth.ts";
import { memberRecordOf } from "#agent/cluster/bootstrap/preflight/build-member-record.ts";
import { joinBinding } from "#agent/cluster/bootstrap/protocol/channel-binding.ts";
import {
  JOIN_PROTOCOL_VERSION,
  type JoinChallenge,
  type JoinHello,
} from "#agent/cluster/bootstrap/protocol/join-messages.ts";
import type { Wire } from "#agent/ports/mesh-transport.ts";
import {
  FakeHost,
  FIRST_PEER,
  passwords,
  request,
  scram,
} from "#test/unit/agent/cluster/bootstrap/fake-host.ts";
import {
  addressesOf,
  DISCONNECT,
  FakeJoinNetwork,
  type InterceptedMessage,
} from "#test/unit/agent/cluster/bootstrap/fake-join-network.ts";
import { pausedScram } from "#test/unit/agent/cluster/bootstrap/paused-scram.ts";
import type { BootstrapRequest } from "#shared/cluster/bootstrap/request-types.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { User } from "#shared/registry/records/user.ts";
import type { LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";

const JOIN = request({ nodes: ["10.0.0.1"] });
const PASSWORD = "correct horse";
const NEVER = new AbortController().signal;
let dir: string;
let joinNetwork: FakeJoinNetwork;
let sponsorHost: FakeHost;
let joiner: FakeHost;

beforeEach(async () => {
  dir = await mkdtemp(join(tmpdir(), "muster-join-"));
  joinNetwork = new FakeJoinNetwork();
  sponsorHost = await createCluster();
  joiner = createJoiner("12D3KooWJoiner");
  await joiner.driver.resume();
});
afterEach(() => rm(dir, { recursive: true, force: true }));

/** Creates a single-host cluster that accepts joins. */
async function createCluster(more: Partial<BootstrapRequest> = {}): Promise<FakeHost> {
  const host = new FakeHost({ peer: FIRST_PEER, joinNetwork, dir });
  await host.driver.resume();
  host.sponsor();
  await host.driver.start("create_cluster", request({ clusterName: "my.cluster", ...more }));
  expect(await host.settled()).toMatchObject({ name: "completed" });
  return host;
}

/** Creates a non-member host that reaches the sponsor at 10.0.0.1. */
function createJoiner(peer: string, address = "10.0.0.2"): FakeHost {
  const host = new FakeHost({ peer, joinNetwork, dir, address });
  host.agents.set("10.0.0.1", sponsorHost);
  host.runtime.follows = sponsorHost.runtime.registry;
  return host;
}

function registry(): LocalRegistry {
  return sponsorHost.runtime.registry as LocalRegistry;
}

/** Starts a join and waits for it to finish. */
async function attempt(host: FakeHost, body: BootstrapRequest = JOIN) {
  await host.driver.start("join_cluster", body);
  return host.settled();
}

/**
 * Runs a join until the sponsor awaits the password proof. The returned function sends the proof and resolves once it
 * is accepted.
 */
async function joinUntilProof(password: string): Promise<() => Promise<unknown>> {
  const { transport, deps, clock } = joiner;
  const held = pausedScram(scram);
  const channel = await transport.openJoin(addressesOf(FIRST_PEER), NEVER);
  const prover = createJoinProver({ ...deps, scram: held.scram }, { username: "admin", password });
  const ended = authenticate({ prover, clock }, channel, { member: memberRecordOf(deps, JOIN) }, NEVER);
  await Promise.race([held.proofRequested, ended]);
  return () => {
    held.release();
    return ended;
  };
}

describe("with the right password", () => {
  test("a host becomes a member with a uid, and holds the registry", async () => {
    expect(await attempt(joiner)).toMatchObject({ name: "completed", action: "join_cluster" });
    expect(joiner.states).toEqual(["initiated", "running", "completed"]);
    expect(joiner.driver.uid).toBe(2);
    expect(registry().state.members.get(joiner.peer)).toMatchObject({
      uid: 2,
      name: "host-Joiner",
      addr: "10.0.0.2",
      mesh_addrs: ["/ip4/10.0.0.2/tcp/9444"],
      api_urls: ["https://12D3KooWJoiner:9443"],
    });
    expect(joiner.disk.durable.cluster).toMatchObject({
      clusterId: sponsorHost.disk.durable.cluster?.clusterId,
      incarnation: 1,
      uid: 2,
      contacts: [{ peer: FIRST_PEER, meshAddrs: ["/ip4/10.0.0.1/tcp/9444"] }],
    });
  });

  test("the host stays out of elections until `completed` is persisted", async () => {
    const seen: unknown[] = [];
    joiner.disk.beforeWrite = async () => void seen.push(registry().state.members.get(joiner.peer)?.status);
    await attempt(joiner);
    expect(seen).not.toContain("active");
    expect(seen.at(-1)).toBe("joining"); // Member status just before `completed` is persisted.
  });

  test("never sends the password or its derived keys", async () => {
    const captured: string[] = [];
    joinNetwork.intercept = ({ body }) => {
      captured.push(JSON.stringify(body));
      return body;
    };
    await attempt(joiner);
    const { stored_key, server_key } = registry().state.users.get("admin")?.verifier ?? {};
    for (const secret of [PASSWORD, stored_key, server_key]) expect(captured.join()).not.toContain(secret);
    expect(captured).toHaveLength(5);
    expect(JSON.stringify([joiner.disk.durable, joiner.log.lines, sponsorHost.log.lines])).not.toContain(
      PASSWORD,
    );
  });

  test("joins through any reachable listed node", async () => {
    joiner.agents.set("10.0.0.8", new Error("the connection was refused"));
    expect(await attempt(joiner, { ...JOIN, nodes: ["10.0.0.8", "10.0.0.1"] })).toMatchObject({
      name: "completed",
    });
  });

  test("resolves the cluster name if no node is listed", async () => {
    joiner.agents.set("my.cluster", sponsorHost);
    expect(await attempt(joiner, { ...JOIN, nodes: [], clusterName: "my.cluster" })).toMatchObject({
      name: "completed",
    });
  });

  test("concurrent joiners get distinct uids", async () => {
    const hosts = Array.from({ length: 10 }, (_, i) => createJoiner(`12D3KooWMany${i}`, `10.0.1.${i}`));
    for (const host of hosts) await host.driver.resume();
    const ends = await Promise.all(hosts.map((host) => attempt(host)));
    expect(ends.every(({ name }) => name === "completed")).toBe(true);
    expect(new Set(hosts.map(({ driver }) => driver.uid)).size).toBe(10);
  });
});

describe("permanent rejections", () => {
  const failure = (code: string, details: object = {}) => ({ name: "error", failure: { code, details } });

  test("a wrong password gives `access_denied`, writes nothing and allows another attempt", async () => {
    expect(
      await attempt(joiner, { ...JOIN, credentials: { ...JOIN.credentials, password: "wrong" } }),
    ).toMatchObject(failure("access_denied"));
    expect(registry().state.members.has(joiner.peer)).toBe(false);
    expect(joiner.runtime.steps).not.toContain("follow");
    expect(await attempt(joiner)).toMatchObject({ name: "completed", attempt: 2 });
  });

  test("an unknown user gets the same error as a wrong password", async () => {
    const wrong = await attempt(joiner, { ...JOIN, credentials: { ...JOIN.credentials, password: "wrong" } });
    const unknown = await attempt(joiner, {
      ...JOIN,
      credentials: { ...JOIN.credentials, username: "nobody" },
    });
    const failureOfState = (state: typeof wrong) => (state.name === "error" ? state.failure : null);
    expect(failureOfState(unknown)).toEqual(failureOfState(wrong));
    expect(failureOfState(unknown)?.code).toBe("access_denied");
  });

  test("are not retried, even on other nodes", async () => {
    let hellos = 0;
    joinNetwork.intercept = ({ count, body }) => {
      if (count === 0) hellos += 1;
      return body;
    };
    joiner.agents.set("10.0.0.9", sponsorHost);
    await attempt(joiner, {
      ...JOIN,
      nodes: ["10.0.0.1", "10.0.0.9"],
      credentials: { ...JOIN.credentials, password: "wrong" },
      maxRetries: 5,
    });
    expect(hellos).toBe(1);
  });

  test("rejects a non-administrator", async () => {
    const admin = registry().state.users.get("admin") as User;
    const verifier = await passwords.derive(PASSWORD);
    registry().state.users.set("viewer", { ...admin, uid: 2, name: "viewer", role: "viewer", verifier });
    expect(
      await attempt(joiner, { ...JOIN, credentials: { ...JOIN.credentials, username: "viewer" } }),
    ).toMatchObject(failure("access_denied"));
    expect(registry().state.members.size).toBe(1);
  });

  test.each([-6000, 6000])("rejects a clock skew of %i ms", async (offset_ms) => {
    joiner.clock.jumpWall(offset_ms);
    expect(await attempt(joiner)).toMatchObject(failure("time_not_sync", { offset_ms, limit_ms: 5000 }));
    expect(registry().state.members.size).toBe(1);
  });

  test("applies the sponsor's configured clock skew limit", async () => {
    sponsorHost.sponsor({ clockLimitMs: 500 });
    joiner.clock.jumpWall(600);
    expect(await attempt(joiner)).toMatchObject(failure("time_not_sync", { offset_ms: 600, limit_ms: 500 }));
  });

  test("accepts a clock skew within the limit", async () => {
    joiner.clock.jumpWall(4900);
    expect(await attempt(joiner)).toMatchObject({ name: "completed" });
  });

  test("requires a rack id in a rack-aware cluster and lists the existing ones", async () => {
    sponsorHost = await createCluster({ rackAware: true, identity: { externalAddrs: [], rackId: "rack-1" } });
    joiner = createJoiner("12D3KooWRackless");
    await joiner.driver.resume();
    expect(await attempt(joiner)).toMatchObject(
      failure("rack_id_required", { current_rack_ids: ["rack-1"] }),
    );
    const racked = { ...JOIN, identity: { externalAddrs: [], rackId: "rack-2" } };
    expect(await attempt(joiner, racked)).toMatchObject({ name: "completed" });
  });

  test("rejects another member's uid", async () => {
    const body = { ...JOIN, identity: { externalAddrs: [], uid: 1 } };
    expect(await attempt(joiner, body)).toMatchObject(
      failure("config_error", { field: "node.identity.uid" }),
    );
  });

  test("rejects another member's name", async () => {
    const body = { ...JOIN, identity: { externalAddrs: [], name: `host-${FIRST_PEER.slice(-6)}` } };
    expect(await attempt(joiner, body)).toMatchObject(failure("config_error", { name: body.identity.name }));
  });

  test("rejects a removed host", async () => {
    await attempt(joiner);
    await registry().submit({ type: "member.remove", peer: joiner.peer }, { by: "admin" });
    // The host missed its removal, and its disk was restored to the state before the join.
    await joiner.deps.store.save({ name: "idle" });
    await joiner.restart();
    expect(await attempt(joiner)).toMatchObject(failure("access_denied", { peer: joiner.peer }));
  });

  test.each(["voters", "outgoing", "learners"])(
    "rejects one of the %s that lost its log, which could violate Raft safety",
    async (role) => {
      const status = registry().status();
      registry().status = () => ({
        ...status,
        config: { voters: [FIRST_PEER], outgoing: [], learners: [], [role]: [FIRST_PEER, joiner.peer] },
      });
      expect(await attempt(joiner)).toMatchObject(failure("config_error", { field: "node.identity.uid" }));
      expect(registry().state.members.has(joiner.peer)).toBe(false);
    },
  );

  test("throttles a peer after repeated wrong passwords but accepts the right one", async () => {
    for (let i = 0; i < 10; i += 1) {
      expect(sponsorHost.guesses.isThrottled({ name: `peer ${joiner.peer}`, free: 10 })).toBe(false);
      await attempt(joiner, { ...JOIN, credentials: { ...JOIN.credentials, password: `guess ${i}` } });
    }
    expect(sponsorHost.guesses.isThrottled({ name: `peer ${joiner.peer}`, free: 10 })).toBe(true);
    expect(await attempt(joiner)).toMatchObject({ name: "completed" });
  });

  test.each<[string, (admin: User, verifier: User["verifier"]) => User | null]>([
    ["has another password", (admin, verifier) => ({ ...admin, verifier })],
    ["is demoted", (admin) => ({ ...admin, role: "viewer" })],
    ["is deleted", () => null],
  ])("rejects a user who %s by the time of the proof", async (_what, change) => {
    const proof = await joinUntilProof(PASSWORD);
    const { users } = registry().state;
    const changed = change(users.get("admin") as User, await passwords.derive("another one"));
    if (changed === null) users.delete("admin");
    else users.set("admin", changed);
    await expect(proof()).rejects.toMatchObject({ failure: { code: "access_denied" } });
  });
});

describe("transient failures", () => {
  test("unreachable nodes give `connect_error` with each address and cause", async () => {
    joiner.agents.set("10.0.0.7", new Error("no answer within 5 s"));
    joiner.agents.set("10.0.0.2", joiner);
    const end = await attempt(joiner, { ...JOIN, nodes: ["10.0.0.6", "10.0.0.7", "10.0.0.2"] });
    expect(end).toMatchObject({
      failure: {
        code: "connect_error",
        details: {
          tried: [
            { address: "10.0.0.6", cause: "the connection was refused" },
            { address: "10.0.0.7", cause: "no answer within 5 s" },
            { address: "10.0.0.2", cause: "the address belongs to this host" },
          ],
        },
      },
    });
  });

  test("lost quorum gives `connect_error`, and the join succeeds once quorum returns", async () => {
    registry().quorum = false;
    const end = await attempt(joiner);
    expect(end).toMatchObject({ failure: { code: "connect_error" } });
    expect(JSON.stringify(end)).toContain("the cluster has no quorum");
    registry().quorum = true;
    expect(await attempt(joiner)).toMatchObject({ name: "completed" });
  });

  test("retries `maxRetries` times with capped backoff", async () => {
    const body = { ...JOIN, nodes: ["10.0.0.6"], maxRetries: 4, retryTimeS: 3 };
    await joiner.driver.start("join_cluster", body);
    for (const [i, waitMs] of [1000, 2000, 3000, 3000].entries()) {
      const tries = (): number => joiner.log.matching("retrying").length;
      await until(() => tries() === i + 1);
      await joiner.clock.advance(waitMs - 1);
      expect(joiner.clock.timers).toBe(2); // The backoff and tick timers are still pending.
      await joiner.clock.advance(1);
    }
    expect(await joiner.settled()).toMatchObject({ failure: { code: "connect_error" } });
    expect(joiner.log.matching("retrying")).toHaveLength(4);
  });

  test("a retry succeeds if the cluster recovers in between", async () => {
    registry().quorum = false;
    await joiner.driver.start("join_cluster", { ...JOIN, maxRetries: 3, retryTimeS: 5 });
    await until(() => joiner.log.matching("retrying").length === 1);
    registry().quorum = true;
    await joiner.clock.advance(1000);
    expect(await joiner.settled()).toMatchObject({ name: "completed" });
  });

  test("an agent rejects joins until its own bootstrap completes", async () => {
    const half = new FakeHost({ peer: "12D3KooWHalf", joinNetwork, dir });
    await half.driver.resume();
    half.sponsor();
    joiner.agents.set("10.0.0.3", half);
    const alone = await attempt(joiner, { ...JOIN, nodes: ["10.0.0.3"] });
    expect(alone).toMatchObject({ failure: { code: "connect_error" } });
    expect(JSON.stringify(alone)).toContain("not a member of a cluster yet");

    // The sponsor's cluster exists, but its bootstrap can still roll back.
    const done = Promise.withResolvers<void>();
    half.disk.beforeWrite = () =>
      half.runtime.registry.state.cluster === null ? Promise.resolve() : done.promise;
    await half.driver.start("create_cluster", request({ clusterName: "my.cluster" }));
    await until(() => half.runtime.registry.state.cluster !== null);
    const early = await attempt(joiner, { ...JOIN, nodes: ["10.0.0.3"] });
    expect(JSON.stringify(early)).toContain("not a member of a cluster yet");
    done.resolve();
    await half.settled();
    joiner.runtime.follows = half.runtime.registry;
    expect(await attempt(joiner, { ...JOIN, nodes: ["10.0.0.3"] })).toMatchObject({ name: "completed" });
  });

  test("fails if the host is removed while joining", async () => {
    const submit = registry().submit.bind(registry());
    registry().submit = async (...args) => {
      const response = await submit(...args);
      await submit({ type: "member.remove", peer: joiner.peer }, { by: "admin" });
      return response;
    };
    expect(await attempt(joiner)).toMatchObject({ name: "error", failure: { code: "access_denied" } });
    expect(joiner.disk.durable.cluster).toBeNull();
  });

  test("rolls back if the registry is not replicated to the joiner", async () => {
    joiner.runtime.follows = Object.assign(Object.create(registry()) as LocalRegistry, {
      waitForIndex: () => Promise.reject(new AppError("index_not_reached", { index: 0, wanted: 2 })),
    });
    expect(await attempt(joiner)).toMatchObject({ name: "error", failure: { code: "connect_error" } });
    expect(joiner.runtime.steps).toEqual(["forget", "follow", "forget"]);
    expect(joiner.disk.durable.cluster).toBeNull();
    joiner.runtime.follows = registry();
    expect(await attempt(joiner)).toMatchObject({ name: "completed" });
    expect(joiner.driver.uid).toBe(2);
  });
});

describe("an interrupted handshake", () => {
  test.each([0, 1, 2, 3, 4])(
    "a disconnect at message %i ends in `error` and does not block later joins",
    async (broken) => {
      joinNetwork.intercept = ({ count, body }) => (count === broken ? DISCONNECT : body);
      expect(await attempt(joiner)).toMatchObject({ name: "error", failure: { code: "connect_error" } });
      expect(joiner.disk.durable.cluster).toBeNull();
      joinNetwork.intercept = ({ body }) => body;

      const other = createJoiner("12D3KooWOther", "10.0.0.3");
      await other.driver.resume();
      expect(await attempt(other)).toMatchObject({ name: "completed" });
      expect(await attempt(joiner)).toMatchObject({ name: "completed" });
      const uids = [...registry().state.members.values()].map(({ uid }) => uid);
      expect(uids.toSorted((a, b) => a - b)).toEqual([1, 2, 3]);
    },
  );

  test.each([0, 1, 2, 3, 4])(
    "a malformed message %i ends in `error` and the joiner writes nothing",
    async (broken) => {
      joinNetwork.intercept = ({ count, body }) => (count === broken ? { nonsense: [1, 2, 3] } : body);
      expect(await attempt(joiner)).toMatchObject({ name: "error", failure: { code: "connect_error" } });
      expect(joiner.runtime.steps).not.toContain("follow");
      joinNetwork.intercept = ({ body }) => body;
      expect(await attempt(joiner)).toMatchObject({ name: "completed" });
    },
  );

  test("after a crash at any write, the restarted agent joins with the same uid", async () => {
    for (let kill = 1; ; kill += 1) {
      const victim = createJoiner("12D3KooWVictim");
      await victim.driver.resume();
      let writes = 0;
      let dead = false;
      victim.disk.beforeWrite = () => {
        writes += 1;
        if (writes < kill) return Promise.resolve();
        dead = true;
        return new Promise(() => undefined);
      };
      const started = victim.driver.start("join_cluster", JOIN);
      await Promise.race([started.then(() => victim.settled()), until(() => dead)]);
      if (!dead) {
        expect(kill).toBeGreaterThan(4); // Writes: initiated, running, identity, completed.
        return;
      }
      expect(registry().state.members.get(victim.peer)?.status).not.toBe("active");
      victim.disk.beforeWrite = () => Promise.resolve();
      const { name } = await victim.restart();
      expect(["idle", "error"]).toContain(name);
      expect(victim.disk.durable.cluster).toBeNull();
      expect(await attempt(victim)).toMatchObject({ name: "completed" });
      expect(victim.driver.uid).toBe(2);
    }
  });

  test("stopping the agent leaves no cluster identity", async () => {
    const reached = Promise.withResolvers<void>();
    joinNetwork.intercept = ({ count, body }) => {
      if (count === 2) reached.resolve();
      return body;
    };
    registry().submit = () => new Promise(() => undefined);
    await joiner.driver.start("join_cluster", JOIN);
    await reached.promise;
    await joiner.driver[Symbol.asyncDispose]();
    expect(joiner.disk.durable.bootstrap).toMatchObject({
      name: "error",
      failure: { code: "internal_error" },
    });
    expect(joiner.disk.durable.cluster).toBeNull();
  });
});

describe("a man in the middle", () => {
  /** Tampers with one field of one message in transit. */
  const change = (at: number, path: readonly string[], value: Wire) => {
    joinNetwork.intercept = ({ count, body }: InterceptedMessage) =>
      count === at ? (replaced(body, path, value) as Wire) : body;
  };

  test.each<[string, number, readonly string[], Wire]>([
    ["user", 0, ["means", "username"], "nobody"],
    ["nonce", 0, ["client_nonce"], "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA"],
    ["clock", 0, ["clock_ms"], 0],
    ["name", 0, ["member", "name"], "other-host"],
    ["addresses", 0, ["member", "mesh_addrs"], ["/ip4/6.6.6.6/tcp/9444"]],
    ["peer id", 0, ["member", "peer"], "12D3KooWEvil"],
    ["requested uid", 0, ["want_uid"], 1],
    ["sponsor's nonce", 1, ["nonce"], "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA"],
    ["salt", 1, ["salt"], "AAAAAAAAAAAAAAAAAAAAAA=="],
    ["cost", 1, ["n"], 2048],
    ["cluster", 1, ["cluster_id"], "another-cluster"],
    ["incarnation", 1, ["incarnation"], 9],
    ["proof", 2, ["proof"], "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA="],
    ["signature", 3, ["server_signature"], "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA="],
  ])(
    "who changes the %s is detected before the joiner trusts or writes anything",
    async (_what, at, path, value) => {
      change(at, path, value);
      expect(await attempt(joiner)).toMatchObject({ name: "error", failure: { code: "access_denied" } });
      expect(joiner.runtime.steps).not.toContain("follow");
      if (at < 3) expect(registry().state.members.size).toBe(1);
    },
  );

  test("who relays the handshake under its own peer id is rejected", async () => {
    const evil = "12D3KooWEvil";
    const toSponsor = joinNetwork.transportOf(evil, []);
    // The joiner's target address resolves to `evil`, which relays each message to the real sponsor.
    joinNetwork.handlers.set(evil, async (victim) => {
      await using real = await toSponsor.openJoin(
        { peer: FIRST_PEER, meshAddrs: [] },
        AbortSignal.timeout(10_000),
      );
      const waiting = { timeoutMs: 10_000 };
      await real.send(replaced(await victim.receive(waiting), ["member", "peer"], evil) as Wire);
      await victim.send(await real.receive(waiting));
      await real.send(await victim.receive(waiting));
      await victim.send(await real.receive(waiting));
      await victim.send(await real.receive(waiting));
    });
    joiner.agents.set(
      "10.0.0.66",
      Object.assign(Object.create(FakeHost.prototype) as FakeHost, { peer: evil }),
    );
    const end = await attempt(joiner, { ...JOIN, nodes: ["10.0.0.66"] });
    expect(end).toMatchObject({ name: "error", failure: { code: "access_denied" } });
    expect(registry().state.members.size).toBe(1);
    expect(joiner.runtime.steps).not.toContain("follow");
  });

  test("who knows the password cannot register another peer", async () => {
    const evil = "12D3KooWEvil";
    const waiting = { timeoutMs: 10_000 };
    const target = { peer: FIRST_PEER, meshAddrs: [] };
    await using real = await joinNetwork.transportOf(evil, []).openJoin(target, AbortSignal.timeout(10_000));
    const client = scram.client({ username: "admin", password: PASSWORD });
    const hello: JoinHello = {
      v: JOIN_PROTOCOL_VERSION,
      means: { by: "password", username: "admin" },
      client_nonce: client.first.nonce,
      clock_ms: sponsorHost.clock.now(),
      member: memberRecordOf(joiner.deps, JOIN),
    };
    await real.send(hello);
    const response = await real.receive(waiting);
    expect(response).toMatchObject({ refused: { code: "access_denied" } });
    expect(registry().state.members.size).toBe(1);
  });

  test("who impersonates the cluster is rejected by the joiner", async () => {
    const evil = "12D3KooWEvil";
    joinNetwork.handlers.set(evil, async (victim) => {
      const waiting = { timeoutMs: 10_000 };
      await victim.receive(waiting);
      const salt = "AAAAAAAAAAAAAAAAAAAAAA==";
      await victim.send({ nonce: "AAAA", salt, n: 1024, r: 8, p: 1, cluster_id: "evil", incarnation: 1 });
      await victim.receive(waiting);
      await victim.send({
        accepted: true,
        server_signature: "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=",
      });
      await victim.send({
        uid: 1,
        cluster_name: "evil",
        contacts: [{ peer: evil, mesh_addrs: [] }],
        join_index: 1,
      });
    });
    joiner.agents.set(
      "10.0.0.66",
      Object.assign(Object.create(FakeHost.prototype) as FakeHost, { peer: evil }),
    );
    const end = await attempt(joiner, { ...JOIN, nodes: ["10.0.0.66"] });
    expect(end).toMatchObject({ name: "error", failure: { code: "access_denied" } });
    expect(joiner.runtime.steps).not.toContain("follow");
    expect(joiner.disk.durable.cluster).toBeNull();
  });
});

test("the signature covers both peers, the cluster id and the handshake messages", () => {
  const hello = { v: 2, means: { by: "password", username: "admin" } } as JoinHello;
  const challenge = { nonce: "n", cluster_id: "c" } as JoinChallenge;
  const signed = (...given: Parameters<typeof joinBinding>) => JSON.stringify(joinBinding(...given));
  const all = [
    signed("a", "b", hello, challenge),
    signed("x", "b", hello, challenge),
    signed("a", "x", hello, challenge),
    signed("a", "b", { ...hello, means: { by: "token", id: "x" } }, challenge),
    signed("a", "b", hello, { ...challenge, cluster_id: "x" }),
    signed("a", "b", hello, { ...challenge, nonce: "x" }),
  ];
  expect(new Set(all).size).toBe(all.length);
});

/** Returns a copy of `body` with the value at the given path replaced. */
function replaced(body: unknown, [key, ...rest]: readonly string[], value: unknown): unknown {
  if (key === undefined) return value;
  const record = body as Record<string, unknown>;
  return { ...record, [key]: replaced(record[key], rest, value) };
}

async function until(condition: () => boolean): Promise<void> {
  while (!condition()) await new Promise((resolve) => setImmediate(resolve));
}

describe("a rejection explains the fix", () => {
  test("to a reinstalled host that rejoins under its old name", async () => {
    expect(await attempt(joiner)).toMatchObject({ name: "completed" });
    const reinstalled = new FakeHost({ peer: "12D3KooWAnew", joinNetwork, dir, address: "10.0.0.2" });
    reinstalled.agents.set("10.0.0.1", sponsorHost);
    await reinstalled.driver.resume();
    const { name } = joiner.deps.host;
    const end = await attempt(
      reinstalled,
      request({ nodes: ["10.0.0.1"], identity: { name, externalAddrs: [] } }),
    );
    expect(end).toMatchObject({ name: "error", failure: { code: "config_error" } });
    const captured = end.name === "error" ? end.failure.details.message : "";
    expect(captured).toContain("`muster join HOST --uid 2` (in the API, set node.identity.uid to 2)");
    expect(captured).not.toContain("a different name");
    const early = await attempt(
      reinstalled,
      request({ nodes: ["10.0.0.1"], identity: { uid: 2, externalAddrs: [] } }),
    );
    expect(early).toMatchObject({
      failure: { details: { message: expect.stringMatching(/after it has been unreachable for \d+ s$/) } },
    });
  });

  test("to a host with a cluster of its own", async () => {
    await expect(sponsorHost.driver.start("join_cluster", JOIN)).rejects.toThrow(
      /already part of a cluster \(my.cluster\) and is its only member; .*muster leave --force/,
    );
  });
});
