import { afterEach, beforeEach, expect, test, vi } from "vitest";

import { AUDIT_WINDOW_MS } from "#agent/telemetry/audit/record-event.ts";
import { auditCommand } from "#agent/cli/administration/audit.ts";
import type { AuditEntry } from "#shared/contract/audit.ts";
import { AUDIT_ENTRIES_MAX, AUDIT_EVENT_ENTRIES_MAX } from "#shared/registry/limits.ts";
import { recoverState } from "#shared/registry/build-recovered-state.ts";
import { applyEntry } from "#shared/registry/apply-entry.ts";
import { decodeState, encodeState } from "#shared/registry/snapshot-codec.ts";
import { CliRunner } from "#test/support/clients/cli-runner.ts";
import { ADMIN, basic, FakeApi, SELF_PEER, VIEWER } from "#test/support/fakes/fake-api.ts";
import { RegistryLog } from "#test/support/registry-log.ts";

let api: FakeApi;
beforeEach(async () => {
  api = new FakeApi();
  await api.createCluster();
  await api.addViewer();
  await api.registry.submit({ type: "zone.create", name: "first" }, { by: "agent" });
  api.clock.jumpWall(api.registry.state.at - api.clock.now());
});
afterEach(() => api[Symbol.asyncDispose]());

const call = (
  method: "GET" | "POST" | "PUT" | "DELETE",
  url: string,
  payload?: object,
  headers: object = ADMIN,
) => api.app.inject({ method, url, headers: { ...headers }, ...(payload && { payload }) });
const entries = async (query = ""): Promise<AuditEntry[]> =>
  (await call("GET", `/muster/v1/audit?${query}`)).json().entries;

test("records user, host and action for changes through every API", async () => {
  const made = (await call("POST", "/muster/v1/login-tokens", { note: "a script" })).json();
  await call("POST", "/api/v1/zone?x=1", { name: "hall" }, { authorization: `Bearer ${made.token}` });
  await call("POST", "/2/groups", { name: "spare" });
  await call("DELETE", "/v1/users/eve");
  await api.addMember();
  const own = { user: "admin", host: api.agent.name, token: null };
  expect(await entries()).toMatchObject([
    { ...own, id: 1, api: "native", action: "login_token.issue" },
    { ...own, token: made.id, api: "orchestrator", request: "POST /api/v1/zone", objects: ["zones/hall"] },
    { ...own, api: "ganeti", action: "OP_GROUP_ADD", objects: expect.arrayContaining(["spare", "jobs/1"]) },
    { ...own, api: "redis", request: "DELETE /v1/users/eve", action: "user.delete", objects: ["users/eve"] },
    { id: 5, api: null, action: "member.add", objects: ["members/host-2"], at_ms: api.registry.state.at },
  ]);
});

test("skips rejections, retries and reads; viewers cannot read or add entries", async () => {
  const once = { ...ADMIN, "idempotency-key": "once" };
  for (const headers of [once, once, ADMIN, VIEWER])
    await call("POST", "/api/v1/zone", { name: "hall" }, headers);
  await call("GET", "/2/instances/any/info");
  expect((await call("POST", "/muster/v1/login-tokens", { note: "hers" }, VIEWER)).statusCode).toBe(201);
  expect(await entries()).toHaveLength(1);
  expect((await call("GET", "/muster/v1/audit", undefined, VIEWER)).statusCode).toBe(403);
});

test("entries contain no password, token or receiver id", async () => {
  await call("POST", "/v1/users", { email: "ann", password: "her own password" });
  const { token } = (await call("POST", "/muster/v1/tokens", {})).json();
  const spec = { type: "muster.instance", version: "1.0", properties: { system: "web" } };
  await call("POST", "/v1/profiles", { profile: { name: "p", spec } });
  const cluster = { id: "farm", name: "farm", min_size: 0, max_size: -1, desired_capacity: 0, timeout_s: 60 };
  const [profile = ""] = api.registry.state.profiles.keys();
  await api.registry.submit(
    { type: "elasticcluster.create", ...cluster, profile, metadata: {}, config: {}, by: "admin" },
    { by: "agent" },
  );
  const request = { name: "hook", type: "webhook", cluster_id: "farm", action: "CLUSTER_CHECK" };
  const { receiver } = (await call("POST", "/v1/receivers", { receiver: request })).json();
  const triggered = call("POST", `/v1/webhooks/${receiver.id}/trigger?V=2`, {}, {});
  // The webhook response waits briefly for the leader's planner, which does not run in this test.
  await vi.waitFor(() => expect(api.registry.state.jobs.size).toBe(1), { timeout: 60_000 });
  await api.clock.advance(1000);
  expect((await triggered).statusCode).toBe(202);
  expect((await call("DELETE", `/v1/receivers/${receiver.id}`)).statusCode).toBe(204);
  const all = await entries();
  expect(all).toHaveLength(6);
  for (const secret of ["her own password", token, receiver.id])
    expect(JSON.stringify(all)).not.toContain(secret);
});

test("retains the newest entries across snapshots and a recovery", async () => {
  const rename = async (times: number): Promise<void> => {
    for (let done = 0; done < times; done += 1) {
      const name = `zone ${api.registry.state.index}`;
      await api.registry.submit(
        { type: "zone.rename", id: 1, name },
        { by: "admin", via: { api: "native", request: "PUT /" } },
      );
    }
  };
  await rename(AUDIT_ENTRIES_MAX + 5);
  const { state } = api.registry;
  const member = state.members.get(SELF_PEER);
  if (member === undefined) throw new Error("this host is no member");
  api.registry.replace(
    recoverState(decodeState(encodeState(state)), { member, uid: null, at: state.at, incarnation: 2 }),
  );
  await rename(5);
  const ids = (await entries("limit=9999")).map(({ id }) => id);
  expect([ids.length, ids[0], ids.at(-1)]).toEqual([AUDIT_ENTRIES_MAX, 11, AUDIT_ENTRIES_MAX + 10]);
  expect(decodeState(encodeState(state)).audit).toEqual(state.audit);
});

test("a heavy writer evicts its own entries first, identically after a restart", () => {
  const log = new RegistryLog(decodeState(encodeState(api.registry.state)));
  const rename = (by: string, times: number) => {
    for (let done = 0; done < times; done += 1) {
      const command = { type: "zone.rename", id: 1, name: `zone ${log.state.index}` };
      log.apply(command, { by, via: { api: "native", request: "PUT /" } });
    }
  };
  const counted = (user: string) => [...log.state.audit.values()].filter(({ by }) => by === user).length;
  rename("ann", 3);
  rename("script", AUDIT_ENTRIES_MAX + 9);
  expect([counted("ann"), counted("script")]).toEqual([3, AUDIT_ENTRIES_MAX - 3]);
  const [restored, known] = [decodeState(encodeState(log.state)), log.entries.length];
  rename("ann", AUDIT_ENTRIES_MAX);
  expect([counted("ann"), counted("script")]).toEqual([AUDIT_ENTRIES_MAX / 2, AUDIT_ENTRIES_MAX / 2]);
  for (const entry of log.entries.slice(known)) applyEntry(restored, entry);
  expect(encodeState(restored)).toBe(encodeState(log.state));
});

test("the audit command filters entries", async () => {
  for (const name of ["hall 1", "cellar", "hall 2", "hall 3"]) await call("POST", "/api/v1/zone", { name });
  await using line = await CliRunner.start(api, auditCommand);
  const rows = (
    await line.run("audit", "hall", "--by", "admin", "--limit", "2", "--since", "2020-01-01")
  ).split("\n");
  expect(rows.map((row) => row.split(/ {2,}/).slice(1))).toEqual([
    ["USER", "HOST", "API", "REQUEST", "ACTION", "OBJECTS"],
    ["admin", api.agent.name, "orchestrator", "POST /api/v1/zone", "zone.create", "zones/hall 2"],
    ["admin", api.agent.name, "orchestrator", "POST /api/v1/zone", "zone.create", "zones/hall 3"],
  ]);
  expect([await entries("user=eve"), await entries(`since_ms=${api.registry.state.at + 1}`)]).toEqual([
    [],
    [],
  ]);
});

const journal = () => api.log.lines.filter(({ text }) => text === "audit").map(({ fields }) => fields);

test("reads of passwords are recorded once per window; without a quorum, in the journal only", async () => {
  const read = async (): Promise<void> => {
    for (const headers of [ADMIN, ADMIN, VIEWER])
      expect((await call("GET", "/api/v1/registry/node", undefined, headers)).statusCode).toBe(200);
    await call("GET", "/api/v1/replicaset?logins=masked");
    await api.clock.advance(AUDIT_WINDOW_MS);
  };
  await read();
  api.registry.quorum = false;
  await read();
  const entry = { user: "admin", action: "secret.read" };
  expect(await entries()).toMatchObject([
    { ...entry, objects: ["from/127.0.0.1"], request: "GET /api/v1/registry/node" },
  ]);
  expect(journal()).toMatchObject([entry, entry]);
});

test("a flood of refused logins makes one entry per window, and names existing users only", async () => {
  const { index } = api.registry.state;
  await call("GET", "/muster/v1/status", undefined, {});
  await call("POST", "/muster/v1/session", { username: "eve", password: "wrong" }, {});
  for (let n = 0; n < 350; n += 1) await call("GET", "/muster/v1/status", undefined, basic("admin", "wrong"));
  await call("GET", "/2/info", undefined, basic("my password", "admin"));
  await call("GET", "/2/info", undefined, { authorization: "Bearer wrong" });
  await api.clock.advance(3 * AUDIT_WINDOW_MS);
  expect(await entries()).toMatchObject([
    { action: "login.refused", objects: ["attempts/1", "from/127.0.0.1/eve"] },
    { action: "login.refused", objects: ["attempts/352", "from/127.0.0.1/admin", "from/127.0.0.1"] },
  ]);
  expect(api.registry.state.index).toBe(index + 2);
  expect(api.log.lines.filter(({ level }) => level === "info").length).toBeLessThan(320);
});

test("events displace only events of their kind, also on an agent that starts from a snapshot", async () => {
  const log = new RegistryLog(decodeState(encodeState(api.registry.state)));
  const apply = (command: object) =>
    log.apply(command, { by: "ann", via: { api: "native", request: "PUT /" } });
  const record = (action: string) => apply({ type: "audit.record", action, objects: [] });
  record("console.open");
  for (let n = 0; n < AUDIT_ENTRIES_MAX; n += 1) apply({ type: "zone.rename", id: 1, name: `zone ${n}` });
  record("login.refused");
  const [restarted, known] = [decodeState(encodeState(log.state)), log.entries.length];
  for (let n = 0; n < 2 * AUDIT_EVENT_ENTRIES_MAX; n += 1) record("login.refused");
  const kept = [...Map.groupBy(log.state.audit.values(), ({ action }) => action).values()];
  expect(kept.map(({ length }) => length)).toEqual([1, AUDIT_ENTRIES_MAX, AUDIT_EVENT_ENTRIES_MAX]);
  for (const entry of log.entries.slice(known)) applyEntry(restarted, entry);
  expect(encodeState(restarted)).toBe(encodeState(log.state));
});
