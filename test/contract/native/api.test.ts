import { afterEach, beforeEach, describe, expect, test } from "vitest";

import { Value } from "typebox/value";

import { statusTable } from "#agent/cli/status/agent-status.ts";
import {
  AgentStatus,
  Host,
  HostList,
  MemberList,
  MeshContact,
  NativeError,
} from "#shared/contract/native-api.ts";
import { MESH_PROTOCOL_VERSION, SOFTWARE_VERSION } from "#shared/lib/version-constants.ts";
import { ADMIN, FakeApi, seedFacts, SEED_TIME, SELF_PEER } from "#test/support/fakes/fake-api.ts";

let api: FakeApi;
beforeEach(() => {
  api = new FakeApi();
});
afterEach(async () => {
  await api[Symbol.asyncDispose]();
});

function get(path: string, headers: Record<string, string> = ADMIN) {
  return api.app.inject({ method: "GET", url: `/muster/v1/${path}`, headers });
}

describe("health", () => {
  test("health/live succeeds without credentials", async () => {
    expect((await get("health/live", {})).json()).toEqual({ status: "live", reason: null });
  });

  test("an agent without a cluster is ready for its bootstrap, but not during one", async () => {
    expect((await get("health/ready", {})).json()).toEqual({ status: "ready", reason: null });
    api.bootstrap.state = { name: "running", action: "join_cluster", attempt: 1, startedAt: SEED_TIME };
    const running = await get("health/ready", {});
    expect([running.statusCode, running.json()]).toEqual([
      503,
      { status: "not_ready", reason: "the bootstrap is in progress" },
    ]);
  });

  test("a member is ready once its registry has caught up", async () => {
    await api.createCluster();
    expect((await get("health/ready", {})).statusCode).toBe(200);
    const status = api.registry.status.bind(api.registry);
    api.registry.status = () => ({ ...status(), ageMs: null });
    expect((await get("health/ready", {})).json().reason).toBe(
      "this agent's copy of the registry has not caught up yet",
    );
    // Once caught up, an agent stays ready without a quorum and serves its local state.
    api.registry.status = () => ({ ...status(), ageMs: 60_000, quorum: false });
    expect((await get("health/ready", {})).statusCode).toBe(200);
    const halted = "entry 7 is of a type this version does not know; upgrade this agent";
    api.registry.status = () => ({ ...status(), halted });
    expect((await get("health/ready", {})).json().reason).toBe(halted);
  });
});

describe("mesh", () => {
  test("returns the peer and cluster ids without a login", async () => {
    const before = (await get("mesh", {})).json();
    expect(Value.Check(MeshContact, before)).toBe(true);
    expect(before).toEqual({
      peer_id: SELF_PEER,
      mesh_addrs: ["/ip4/10.0.0.1/tcp/9444"],
      cluster_id: null,
      incarnation: null,
      software_version: SOFTWARE_VERSION,
      protocol: MESH_PROTOCOL_VERSION,
    });
    await api.createCluster();
    const after = { ...before, cluster_id: "22222222-2222-4222-8222-222222222222", incarnation: 1 };
    expect((await get("mesh", {})).json()).toEqual(after);
  });

  test("cluster_id is null while a join is in progress", async () => {
    await api.createCluster();
    api.bootstrap.state = { name: "running", action: "join_cluster", attempt: 1, startedAt: SEED_TIME };
    expect((await get("mesh", {})).json().cluster_id).toBe(null);
  });
});

describe("members", () => {
  beforeEach(() => api.createCluster());

  test("lists all members with registry and gossip data", async () => {
    const peer = await api.addMember();
    const body = (await get("members")).json();
    expect(Value.Check(MemberList, body)).toBe(true);
    expect(body.members).toMatchObject([
      { name: "host-1.example", uid: 1, role: "leader", status: "active", liveness: "alive", cores: 2 },
      { name: "host-2", uid: 2, peer, role: "learner", status: "joining", liveness: "unknown", cores: null },
    ]);
    api.membership.receive({ peer, name: "host-2", facts: seedFacts(), apiUrls: [], meshAddrs: [] });
    const heard = (await get("members")).json().members[1];
    expect(heard).toMatchObject({ liveness: "alive", cores: 2, total_memory: 25_309_478_912 });
  });

  test("roles: leader, voter, standby, learner", async () => {
    const peer = await api.addMember();
    const status = api.registry.status.bind(api.registry);
    const roles: string[] = [];
    for (const [leader, voters, learners] of [
      [peer, [SELF_PEER, peer], []],
      [SELF_PEER, [SELF_PEER, peer], []],
      [SELF_PEER, [SELF_PEER], [peer]],
      [SELF_PEER, [SELF_PEER], []],
    ] as const) {
      const config = { voters: [...voters], outgoing: [], learners: [...learners] };
      api.registry.status = () => ({ ...status(), leader, config });
      roles.push((await get("members")).json().members[1].role);
    }
    expect(roles).toEqual(["leader", "voter", "standby", "learner"]);
  });

  test.each(["host-2", "12D3KooWOther", "2"])(
    "DELETE members/%s removes the member permanently",
    async (name) => {
      const peer = await api.addMember();
      const url = `/muster/v1/members/${name}`;
      const response = await api.app.inject({ method: "DELETE", url, headers: ADMIN });
      expect([response.statusCode, response.body]).toEqual([204, ""]);
      expect(response.headers["x-muster-index"]).toBe(String(api.registry.state.index));
      expect(api.registry.state.tombstones.has(peer)).toBe(true);
      expect((await get("members")).json().members).toHaveLength(1);
    },
  );

  test("DELETE returns 400 for the last member and 404 for an unknown one", async () => {
    const last = await api.app.inject({ method: "DELETE", url: "/muster/v1/members/1", headers: ADMIN });
    expect(last.statusCode).toBe(400);
    expect(Value.Check(NativeError, last.json())).toBe(true);
    const unknown = await api.app.inject({ method: "DELETE", url: "/muster/v1/members/x", headers: ADMIN });
    expect([unknown.statusCode, unknown.json()]).toEqual([
      404,
      { error: { code: "member_not_found", message: "x is not a member", facts: { peer: "x" } } },
    ]);
  });
});

describe("status", () => {
  test("reports an idle bootstrap before a cluster exists", async () => {
    const body = (await get("status", {})).json();
    expect(Value.Check(AgentStatus, body)).toBe(true);
    expect(body).toMatchObject({ cluster: null, bootstrap: { state: "idle", action: null } });
  });

  test("reports the error of a failed bootstrap", async () => {
    const at = { attempt: 1, startedAt: SEED_TIME, endedAt: SEED_TIME } as const;
    const details = { message: "nobody there" };
    api.bootstrap.state = {
      name: "error",
      action: "join_cluster",
      ...at,
      failure: { code: "connect_error", details },
    };
    expect((await get("status", {})).json().bootstrap).toEqual({
      state: "error",
      reason: null,
      action: "join_cluster",
      started_at_ms: SEED_TIME,
      ended_at_ms: SEED_TIME,
      error_code: "connect_error",
      error_details: details,
    });
  });

  test("reports clock skew, and attributes it to this host if most others differ", async () => {
    await api.createCluster();
    const peers = [await api.addMember("12D3KooWa", "a"), await api.addMember("12D3KooWb", "b")];
    const clocks = async (...offsets: readonly number[]): Promise<unknown> => {
      for (const [i, clockOffsetMs] of offsets.entries()) {
        const clockAlarm = Math.abs(clockOffsetMs) > 250;
        const peer = peers[i] ?? "";
        api.membership.views.set(peer, { ...api.membership.view(peer), clockOffsetMs, clockAlarm });
      }
      const body = (await get("status")).json();
      expect(Value.Check(AgentStatus, body)).toBe(true);
      return body.cluster.clocks;
    };
    expect(await clocks(3, -4)).toEqual([]);
    expect(await clocks(3, 3_600_000)).toEqual([{ host: "b", offset_ms: 3_600_000 }]);
    expect(await clocks(3_600_000, 3_600_010)).toEqual([
      { host: "host-1.example", offset_ms: expect.closeTo(-3_600_000, -2) },
    ]);
  });

  test("names hosts and reports lost quorum, a full disk and overdue backups", async () => {
    await api.createCluster();
    const peer = await api.addMember();
    const status = api.registry.status.bind(api.registry);
    const config = { voters: [SELF_PEER, peer], outgoing: [], learners: [] };
    api.registry.status = () => ({ ...status(), config, quorum: false, missing: [peer] });
    const body = (await get("status")).json();
    expect(Value.Check(AgentStatus, body)).toBe(true);
    expect(body.cluster).toMatchObject({ name: "my.cluster", members: 2 });
    expect(body.registry).toMatchObject({
      role: "leader",
      leader: "host-1.example",
      leader_peer: SELF_PEER,
      applied: api.registry.state.index,
      voters: ["host-1.example", "host-2"],
      quorum: false,
      missing: ["host-2"],
      halted: null,
      disk_full: null,
    });
    expect(statusTable(body)).toMatch(/^writes +no quorum; unreachable voters: host-2$/m);

    const diskFull = { host: "host-1.example", path: "/data", free_bytes: 1, needed_bytes: 2 };
    api.registry.status = () => ({ ...status(), config, diskFull });
    expect(statusTable((await get("status")).json())).toMatch(
      /^writes +refused: the disk under \/data on host-1\.example is full .*free up space on it$/m,
    );
  });
});

describe("hosts", () => {
  test("lists only this host before a cluster exists", async () => {
    const list = (await get("hosts", {})).json();
    expect(Value.Check(HostList, list)).toBe(true);
    expect(list.hosts).toMatchObject([{ name: "host-1.example", uid: null, liveness: "alive", cores: 2 }]);
    for (const name of ["host-1.example", SELF_PEER, api.agent.uuid]) {
      const host = (await get(`hosts/${name}`, {})).json();
      expect(Value.Check(Host, host)).toBe(true);
      expect(host).toMatchObject({ member: null, facts: api.inventory.facts });
    }
  });

  test("returns a host's facts by name, peer id, uuid or uid", async () => {
    await api.createCluster();
    const peer = await api.addMember();
    const facts = seedFacts();
    facts.live.memory_free = 77;
    api.membership.views.set(peer, {
      report: { peer, name: "host-2", facts, apiUrls: [], meshAddrs: [] },
      liveness: "suspect",
      version: { incarnation: 3, count: 14 },
      lastSeenMsAgo: 1200,
      rttMs: 0.4,
      clockOffsetMs: -3,
      clockAlarm: false,
    });
    const { uuid } = api.registry.state.members.get(peer) ?? { uuid: "" };
    for (const name of ["host-2", peer, uuid, "2"]) {
      const host = (await get(`hosts/${name}`)).json();
      expect(Value.Check(Host, host)).toBe(true);
      expect(host).toMatchObject({
        name: "host-2",
        member: { uid: 2 },
        liveness: "suspect",
        last_seen_ms_ago: 1200,
        rtt_ms: 0.4,
        clock_offset_ms: -3,
        clock_alarm: false,
        version: { incarnation: 3, count: 14 },
        facts,
      });
    }
  });

  test("returns null facts for a host that has not reported, and 404 for an unknown host", async () => {
    await api.createCluster();
    await api.addMember();
    expect((await get("hosts/host-2")).json()).toMatchObject({ facts: null, liveness: "unknown" });
    expect((await get("hosts/host-9")).statusCode).toBe(404);
  });
});
