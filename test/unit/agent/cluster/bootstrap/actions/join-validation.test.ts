import { afterEach, beforeEach, describe, expect, test } from "vitest";

import { UPGRADE_STEP } from "#shared/lib/oldest-peer.ts";
import { SOFTWARE_VERSION } from "#shared/lib/version-constants.ts";
import type { Validation } from "#agent/ports/bootstrap.ts";
import type { Wire } from "#agent/ports/mesh-transport.ts";
import type { FakeHost } from "#test/unit/agent/cluster/bootstrap/fake-host.ts";
import { JOIN, JoinFixture, joinWith } from "#test/unit/agent/cluster/bootstrap/join-fixture.ts";
import type { BootstrapRequest } from "#shared/cluster/bootstrap/request-types.ts";
import type { Member } from "#shared/registry/records/member.ts";

const never = new AbortController().signal;

let fixture: JoinFixture;
let joiner: FakeHost;
beforeEach(async () => {
  fixture = await JoinFixture.create();
  joiner = await fixture.createJoiner("12D3KooWJoiner");
});
afterEach(() => fixture[Symbol.asyncDispose]());

const dryRun = (body: BootstrapRequest = JOIN): Promise<Validation> =>
  joiner.driver.validate("join_cluster", body, never);

const wouldFail = (code: string, details: object = {}): object => ({ ok: false, failure: { code, details } });

/** Runs `work` and asserts that neither the registry nor the joining host changed. */
async function expectNoChanges<T>(work: () => Promise<T>): Promise<T> {
  const before = JSON.stringify([fixture.registry.state.index, joiner.disk.durable, joiner.runtime.steps]);
  const result = await work();
  expect(JSON.stringify([fixture.registry.state.index, joiner.disk.durable, joiner.runtime.steps])).toBe(
    before,
  );
  expect(joiner.driver.state).toEqual({ name: "idle" });
  return result;
}

describe("a join dry run", () => {
  test("contacts the cluster and succeeds without changing anything", async () => {
    const received: string[] = [];
    fixture.joinNetwork.intercept = ({ body }) => {
      received.push(...Object.keys(body as object));
      return body;
    };
    expect(await expectNoChanges(() => dryRun())).toEqual({ ok: true });
    expect(received).toContain("rehearsed");
    expect(fixture.registry.state.members.size).toBe(1);
  });

  test("does not use up a token", async () => {
    const { id, token } = await fixture.token();
    expect(await expectNoChanges(() => dryRun(joinWith({ token })))).toEqual({ ok: true });
    expect(fixture.registry.state.tokens.get(id)?.usedBy).toBeNull();
  });

  test.each<[string, Partial<BootstrapRequest>, string, object]>([
    ["a wrong password", { credentials: { username: "admin", password: "wrong" } }, "access_denied", {}],
    ["an unreachable node", { nodes: ["10.0.0.6"] }, "connect_error", { tried: [{ address: "10.0.0.6" }] }],
    ["another cluster's name", { clusterName: "other.cluster" }, "config_error", { field: "cluster.name" }],
    [
      "a version that the cluster does not have",
      { requiredVersion: "3.9.0" },
      "node_config_mismatch",
      { setting: "required_version", expected: "3.9.0", actual: SOFTWARE_VERSION },
    ],
    [
      "a name that another member has",
      { identity: { externalAddrs: [], name: "host-WLocal" } },
      "config_error",
      {},
    ],
    [
      "an unknown uid",
      { identity: { externalAddrs: [], uid: 9 } },
      "config_error",
      { field: "node.identity.uid" },
    ],
  ])("reports the same failure as a real join for %s", async (_what, more, code, details) => {
    const body = { ...JOIN, ...more };
    const validation = await expectNoChanges(() => dryRun(body));
    expect(validation).toMatchObject(wouldFail(code, details));
    await joiner.driver.start("join_cluster", body);
    const end = await joiner.settled();
    expect(end).toMatchObject({ name: "error", failure: validation.ok ? {} : validation.failure });
  });

  test("reports clock skew", async () => {
    joiner.clock.jumpWall(6000);
    const details = { offset_ms: 6000, limit_ms: 5000 };
    expect(await expectNoChanges(() => dryRun())).toMatchObject(wouldFail("time_not_sync", details));
  });

  test("reports a failed member and the uid to replace", async () => {
    const other = await fixture.createJoiner("12D3KooWOther");
    await other.driver.start("join_cluster", JOIN);
    await other.settled();
    await fixture.registry.submit({ type: "member.activate", peer: other.peer }, { by: "agent" });
    await fixture.registry.submit(
      { type: "member.set_failed", peer: other.peer, failed: true },
      { by: "agent" },
    );
    const details = { failed_nodes: [{ uid: 2 }], replace_candidate: 2 };
    expect(await expectNoChanges(() => dryRun())).toMatchObject(wouldFail("repair_required", details));
    const instead = { ...JOIN, identity: { externalAddrs: [], uid: 2 } };
    expect(await expectNoChanges(() => dryRun(instead))).toEqual({ ok: true });
  });

  test("reports lost quorum and names the missing members", async () => {
    const other = await fixture.createJoiner("12D3KooWMissing");
    await other.driver.start("join_cluster", JOIN);
    await other.settled();
    fixture.registry.quorum = false;
    const validation = await expectNoChanges(() => dryRun());
    expect(validation).toMatchObject(wouldFail("connect_error"));
    expect(JSON.stringify(validation)).toContain("no quorum");
    expect(JSON.stringify(validation)).toContain(
      `unreachable voters: ${fixture.registry.state.members.get(other.peer)?.name}`,
    );
  });
});

describe("join preconditions", () => {
  const join = async (more: Partial<BootstrapRequest>): Promise<object> => {
    await joiner.driver.start("join_cluster", { ...JOIN, ...more });
    return joiner.settled();
  };

  test.each(["my.cluster", "My.Cluster."])(
    "matches the cluster name ignoring case and a trailing dot (%s)",
    async (clusterName) => {
      expect(await join({ clusterName })).toMatchObject({ name: "completed" });
    },
  );

  test.each([undefined, "0.1.0", "7.4.2-54"])(
    "names the upgrade step if a sponsor is older than 0.6.0, with required_version %s",
    async (requiredVersion) => {
      // Such a sponsor refuses a joiner that requires a later version than its own.
      let required: Wire | undefined;
      const details = { setting: "required_version", expected: "0.6.0", actual: "0.5.0", message: "no" };
      fixture.joinNetwork.intercept = ({ body }) => {
        const { required_version: version, accepted } = body as Record<string, Wire>;
        required ??= version;
        const refuses = accepted === true && required === "0.6.0";
        return refuses ? { refused: { code: "node_config_mismatch", details } } : body;
      };
      expect(await join(requiredVersion === undefined ? {} : { requiredVersion })).toMatchObject({
        failure: {
          code: "node_config_mismatch",
          details: { message: expect.stringContaining(UPGRADE_STEP) },
        },
      });
    },
  );

  test("ignores a member's record from before 0.6.0, since the mesh validates its agent", async () => {
    const { members } = fixture.registry.state;
    for (const [peer, member] of members) members.set(peer, { ...member, software_version: "0.5.0" });
    expect(await join({})).toMatchObject({ name: "completed" });
  });

  test("accepts a required version that all members run", async () => {
    expect(await join({ requiredVersion: SOFTWARE_VERSION })).toMatchObject({ name: "completed" });
  });
});

describe("replacing a failed member", () => {
  let dead: FakeHost;
  beforeEach(async () => {
    dead = await fixture.createJoiner("12D3KooWDead");
    await dead.driver.start("join_cluster", JOIN);
    await dead.settled();
    await fixture.registry.submit({ type: "member.activate", peer: dead.peer }, { by: "agent" });
    await fixture.registry.submit(
      { type: "member.set_failed", peer: dead.peer, failed: true },
      { by: "agent" },
    );
  });

  const replaceRequest = { ...JOIN, identity: { externalAddrs: [], uid: 2 } };

  test("reuses its uid and tombstones its key", async () => {
    await joiner.driver.start("join_cluster", replaceRequest);
    expect(await joiner.settled()).toMatchObject({ name: "completed" });
    expect(joiner.driver.uid).toBe(2);
    expect(fixture.registry.state.tombstones.has(dead.peer)).toBe(true);
  });

  test("is rejected while the member is alive again", async () => {
    fixture.sponsorHost.alive.add(dead.peer);
    await joiner.driver.start("join_cluster", replaceRequest);
    expect(await joiner.settled()).toMatchObject({
      failure: { code: "config_error", details: { message: expect.stringMatching(/is responding again/) } },
    });
    expect(fixture.registry.state.members.has(dead.peer)).toBe(true);
  });

  test("is allowed for the same host with a new key, even if recently seen alive", async () => {
    fixture.sponsorHost.alive.add(dead.peer);
    const { members } = fixture.registry.state;
    const known = members.get(dead.peer) as Member;
    members.set(dead.peer, { ...known, uuid: `uuid-of-${joiner.peer}` });
    await joiner.driver.start("join_cluster", replaceRequest);
    expect(await joiner.settled()).toMatchObject({ name: "completed" });
    expect(joiner.driver.uid).toBe(2);
  });

  test.each([
    ["that has failed", true, /`muster join HOST --uid 2` \(API field: node.identity.uid\)$/],
    ["that has not failed yet", false, /once `muster members` shows host-oWDead as failed$/],
  ])(
    "explains how to rejoin to a member %s and returns with its key but no store",
    async (_what, failed, way) => {
      await fixture.registry.submit({ type: "member.set_failed", peer: dead.peer, failed }, { by: "agent" });
      const wiped = await fixture.createJoiner(dead.peer);
      await wiped.driver.start("join_cluster", JOIN);
      expect(await wiped.settled()).toMatchObject({
        failure: {
          code: "config_error",
          details: { field: "node.identity.uid", message: expect.stringMatching(way) },
        },
      });
    },
  );
});

test("the sponsor rechecks after a read barrier before rejecting a join", async () => {
  const { registry } = fixture;
  const other = await fixture.createJoiner("12D3KooWOther", "10.0.0.3");
  await other.driver.start("join_cluster", JOIN);
  await other.settled();
  const member = registry.state.members.get(other.peer);
  if (member === undefined) throw new Error("it joined");
  registry.state.members.set(other.peer, { ...member, status: "active", failedAt: registry.state.at });
  const barrier = registry.readBarrier.bind(registry);
  registry.readBarrier = (...args) => {
    registry.state.members.set(other.peer, { ...member, status: "active" }); // The member has recovered.
    return barrier(...args);
  };
  await joiner.driver.start("join_cluster", JOIN);
  expect(await joiner.settled()).toMatchObject({ name: "completed" });
});

test("a quarantined agent rejects the join, and the next address is tried", async () => {
  const status = fixture.registry.status.bind(fixture.registry);
  let statusCalls = 0;
  fixture.registry.status = () => {
    statusCalls += 1;
    return { ...status(), quarantined: statusCalls === 1 };
  };
  joiner.agents.set("10.0.0.9", fixture.sponsorHost);
  await joiner.driver.start("join_cluster", { ...JOIN, nodes: ["10.0.0.1", "10.0.0.9"] });
  expect(await joiner.settled()).toMatchObject({ name: "completed" });
  expect(fixture.sponsorHost.log.matching("refused")).toHaveLength(1);
});

test("the joiner persists a recovered cluster's lineage", async () => {
  const { cluster } = fixture.sponsorHost.disk.durable;
  if (cluster === null) throw new Error("it was created");
  await fixture.sponsorHost.deps.identity.saveCluster({ ...cluster, incarnation: 2, lineage: "l2" });
  await joiner.driver.start("join_cluster", JOIN);
  expect(await joiner.settled()).toMatchObject({ name: "completed" });
  expect(joiner.disk.durable.cluster).toMatchObject({ incarnation: 2, lineage: "l2" });
});

describe("an unsupported opening message", () => {
  async function responseTo(opening: Wire): Promise<Wire> {
    const transport = fixture.joinNetwork.transportOf("12D3KooWOther", []);
    const target = { peer: fixture.sponsorHost.peer, meshAddrs: [] };
    await using channel = await transport.openJoin(target, AbortSignal.timeout(5000));
    await channel.send(opening);
    return await channel.receive({ timeoutMs: 5000 });
  }

  test.each([1, 3])("rejects version %i and reports both versions", async (v) => {
    expect(await responseTo({ v, username: "admin", anything: [1] })).toMatchObject({
      refused: {
        code: "node_config_mismatch",
        details: { setting: "join protocol version", expected: "2", actual: String(v) },
      },
    });
  });

  test("rejects another version even if the message is otherwise valid", async () => {
    fixture.joinNetwork.intercept = ({ count, body }) => (count === 0 ? { ...(body as object), v: 3 } : body);
    await joiner.driver.start("join_cluster", JOIN);
    expect(await joiner.settled()).toMatchObject({ failure: { code: "node_config_mismatch" } });
  });

  test.each<[string, Wire]>([
    ["a version-only message", { v: 2 }],
    ["an unknown request", { v: 2, ask: "password" }],
    ["a missing version", { hello: true }],
    ["null", null],
  ])("rejects %s as a protocol violation", async (_what, opening) => {
    const received = await responseTo(opening);
    expect(received).toMatchObject({ refused: { code: "connect_error" } });
    expect(JSON.stringify(received)).toContain("join protocol violation");
  });
});

test("a member's address is refused, except to another agent on that machine", async () => {
  const twin = await fixture.createJoiner("12D3KooWTwin", "10.0.0.1");
  const validate = () => twin.driver.validate("join_cluster", JOIN, never);
  expect(await validate()).toMatchObject(wouldFail("config_error", { field: "node.identity.addr" }));
  twin.listening[0] = "/ip4/10.0.0.1/tcp/9544";
  expect(await validate()).toMatchObject({ ok: true });
});
