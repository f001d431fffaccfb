import { once } from "node:events";
import { get, type IncomingMessage, type ServerResponse } from "node:http";
import { createInterface } from "node:readline";

import { afterEach, beforeEach, describe, expect, test } from "vitest";

import { MeshAgentLogs } from "#agent/telemetry/issues/agent-logs-rpc.ts";
import { createLog, type RootLog } from "#agent/telemetry/log/logger.ts";
import type { AgentLogs, RecentHistory } from "#agent/ports/issues-and-diagnostics.ts";
import type { Curves, LiveSnapshot, WatchedResponse } from "#shared/contract/dashboard.ts";
import { patched, type Patch } from "#shared/contract/json-diff.ts";
import { WATCHED_RESPONSES_MAX, WATCHES_MAX } from "#shared/lib/limits.ts";
import { ADMIN, FakeApi, SELF_PEER, VIEWER } from "#test/support/fakes/fake-api.ts";
import { FakeMesh } from "#test/support/fakes/fake-mesh.ts";

const SESSION = "/muster/v1/session";
const LIVE = "/muster/v1/live";
const CURVES = "/muster/v1/hosts/host-1.example/curves";
const LOG = "/muster/v1/logs/host-1.example?kind=agent&host=host-1.example&lines=100";
type Headers = Record<string, string>;
type Data = LiveSnapshot & WatchedResponse & { readonly id: string; readonly patch: Patch };

let api: FakeApi;
let origin: string;
let log: RootLog;
/** Fake host: the time series it returns, its request count, and a promise that delays its response. */
let host: { curves: Curves; asked: number; held: Promise<void> | null };
/** Server-side responses of the open streams. */
let serverStreams: ServerResponse[];

const curvesOf = (load: number[]): Curves => ({ at_ms: load, load, memory_used: [], disk_used: [] });
const upTo = (length: number) => Array.from({ length }, (_, n) => n);

beforeEach(async () => {
  host = { curves: curvesOf(upTo(100)), asked: 0, held: null };
  const curves = async (): Promise<Curves> => {
    host.asked += 1;
    await host.held;
    return host.curves;
  };
  const agentLogs: AgentLogs = {
    read: (...all) => own.read(...all),
    waitForMore: (...all) => own.waitForMore(...all),
  };
  api = new FakeApi({}, { metricHistory: { curves } as Partial<RecentHistory> as RecentHistory, agentLogs });
  log = await createLog({ level: "info", format: "json", host: "h" }, { write: () => undefined });
  const { clock, registry } = api;
  const transport = new FakeMesh({ clock }).join(SELF_PEER);
  const own = new MeshAgentLogs({ clock, registry, transport, logBuffer: log.recent });
  serverStreams = [];
  api.app.addHook("onRequest", async ({ url }, { raw }) => {
    if (url === LIVE) serverStreams.push(raw);
  });
  await api.createCluster();
  await api.addViewer();
  await api.app.ready();
  origin = await api.app.listen({ host: "127.0.0.1", port: 0 });
});
afterEach(() => api[Symbol.asyncDispose]());

async function logIn(username = "admin", password = "secret"): Promise<Headers> {
  const response = await api.app.inject({ method: "POST", url: SESSION, payload: { username, password } });
  const [cookie = ""] = String(response.headers["set-cookie"]).split(";");
  return { cookie, "x-muster-session": response.json<{ token: string }>().token };
}

/** Opens a live stream and consumes its first two events. */
async function open(headers: Headers) {
  const [body] = (await once(get(origin + LIVE, { headers }), "response")) as [IncomingMessage];
  const lines = createInterface(body.on("error", () => undefined))[Symbol.asyncIterator]();
  /** Returns the next event of any type, or null when the stream ends. */
  const any = async (): Promise<{ event: string; data: Data } | null> => {
    const [event, data, end] = [await lines.next(), await lines.next(), await lines.next()];
    if (end.done === true) return null;
    return { event: String(event.value).slice(7), data: JSON.parse(String(data.value).slice(6)) as Data };
  };
  /** Returns the next event about a watched path. */
  const next = async (): ReturnType<typeof any> => {
    const one = await any();
    return one === null || /answer|unwatched/.test(one.event) ? one : next();
  };
  const url = `${LIVE}/${(await any())?.data.id}`;
  const watch = (urls: string[], as = headers) =>
    api.app.inject({ method: "PUT", url, headers: as, payload: { watch: urls } });
  return { body, any, next, watch, picture: (await any())?.data };
}

const changeEve = (method: "PUT" | "DELETE", payload?: object) =>
  api.app.inject({ method, url: "/v1/users/eve", headers: ADMIN, ...(payload && { payload }) });

test("sends the full cluster overview first, then only patches", async () => {
  expect((await api.app.inject(LIVE)).statusCode).toBe(401);
  const peer = await api.addMember();
  api.membership.setLiveness(peer, "alive");
  const { any, picture } = await open(await logIn("eve", "look"));
  expect(picture).toMatchObject({
    cluster: "my.cluster",
    user: { name: "eve", role: "viewer" },
    hosts: [{ role: "leader" }, { name: "host-2", liveness: "alive" }],
  });
  await api.clock.advance(5500);
  expect((await any())?.event).toBe("beat");

  api.membership.setLiveness(peer, "dead");
  await api.clock.advance(200);
  const patch = (await any())?.data.patch as Patch;
  expect(JSON.stringify(patch)).not.toContain("host-1.example");
  expect(patched(picture, patch)).toEqual((await open(VIEWER)).picture);
  await api.app.inject({ method: "POST", url: "/muster/v1/groups", headers: ADMIN, payload: { name: "g" } });
  await api.clock.advance(200);
  expect(await any()).toEqual({ event: "changed", data: { topics: ["groups"] } });
});

test.each<[string, (session: Headers) => unknown]>([
  ["session", (headers) => api.app.inject({ method: "DELETE", url: SESSION, headers })],
  ["user", () => changeEve("DELETE")],
  ["role", () => changeEve("PUT", { role: "operator" })],
])("a stream closes when its %s is revoked, while other streams continue", async (_what, end) => {
  const session = await logIn("eve", "look");
  const verifier = api.passwords.verifier("look");
  await api.registry.submit({ type: "user.create", name: "ida", role: "viewer", verifier }, { by: "admin" });
  const [ending, other] = [await open(session), await open(await logIn("ida", "look"))];
  for (const one of [ending, other]) await one.watch([CURVES]).then(one.next);
  await end(session);
  host.curves = curvesOf(upTo(101));
  await api.addMember();
  await api.clock.advance(200);
  expect(await ending.any()).toBeNull();
  await api.clock.advance(10_000);
  expect((await other.next())?.event).toBe("answer_patch");
});

describe("a watched path", () => {
  test("is polled once for all readers, sends only changes, and stops with the last reader", async () => {
    const idle = api.clock.timers;
    const readers = [await open(await logIn()), await open(ADMIN)];
    const whole = { url: CURVES, status: 200, body: host.curves };
    for (const { watch, next } of readers) {
      expect((await watch([CURVES])).json()).toEqual({ refused: [] });
      expect(await next()).toEqual({ event: "answer", data: whole });
    }
    expect(host.asked).toBe(1);
    await api.clock.until(() => host.asked === 2);
    host.curves = curvesOf(upTo(101));
    await api.clock.until(() => host.asked === 3);
    for (const { watch, next } of readers) {
      const patch = (await next())?.data.patch as Patch;
      expect(patched(whole, patch)).toEqual({ ...whole, body: host.curves });
      expect(JSON.stringify(patch)).not.toContain("98");
      await watch([]);
      expect(await next()).toEqual({ event: "unwatched", data: { url: CURVES } });
    }
    await api.clock.advance(60_000);
    expect(host.asked).toBe(3);
    expect(api.log.lines.filter(({ fields }) => "path" in fields && fields.path === CURVES)).toEqual([]);

    await readers[0]?.watch([CURVES, LOG]);
    const closed = serverStreams.map((out) => once(out, "close"));
    for (const { body } of readers) body.destroy();
    await Promise.all(closed);
    await api.clock.advance(0);
    expect(api.clock.timers).toBe(idle);
  });

  test("is refreshed on a relevant event, before the next poll", async () => {
    const peer = await api.addMember();
    const { watch, next } = await open(ADMIN);
    const events: [string, () => unknown, string][] = [
      [LOG, () => log.warn({}, "something new"), "WARN something new"],
      ["/muster/v1/hosts/host-2", () => api.membership.setLiveness(peer, "dead"), "dead"],
      ["/muster/v1/hosts/host-3", () => api.addMember("12D3KooWThird", "host-3"), "12D3KooWThird"],
    ];
    for (const [url, happen, expectedText] of events) {
      await watch([url]);
      await next();
      await happen();
      await api.clock.advance(1000);
      expect(JSON.stringify(await next())).toContain(expectedText);
      await watch([]);
      await next();
    }
  });

  test("returns the same response as a plain request, per role and in any API", async () => {
    log.warn({}, "for administrators");
    for (const [headers, status] of [
      [ADMIN, 200],
      [VIEWER, 403],
    ] as const) {
      const { watch, next } = await open(headers);
      const urls = [LOG, "/api/v1/sharding/status", "/muster/v1/instances/nobody"];
      const statuses = [];
      for (const [at, url] of urls.entries()) {
        await watch(urls.slice(0, at + 1));
        const plain = await api.app.inject({ url, headers });
        expect((await next())?.data).toEqual({ url, status: plain.statusCode, body: plain.json() });
        statuses.push(plain.statusCode);
      }
      expect(statuses).toEqual([status, 200, 404]);
    }
  });

  test("discards a shared response if the requester's role changed during the fetch", async () => {
    const verifier = api.passwords.verifier("look");
    await api.registry.submit(
      { type: "user.create", name: "ida", role: "viewer", verifier },
      { by: "admin" },
    );
    const [eve, ida] = [await open(VIEWER), await open(await logIn("ida", "look"))];
    const held = Promise.withResolvers<void>();
    host.held = held.promise;
    for (const { watch } of [eve, ida]) await watch([CURVES]);
    await api.clock.until(() => host.asked === 1);
    await changeEve("PUT", { role: "admin" });
    held.resolve();
    await api.clock.advance(0);
    host.curves = curvesOf([7]);
    await api.clock.until(() => host.asked === 2);
    expect((await ida.next())?.data.body).toEqual(host.curves);
  });

  test("buffers nothing more for a stalled reader, then sends the latest response", async () => {
    const [slow, quick] = [await open(ADMIN), await open(ADMIN)];
    for (const one of [slow, quick]) await one.watch([CURVES]).then(one.next);
    const [out] = serverStreams as [ServerResponse];
    out.socket?.cork();
    const change = async (n: number): Promise<void> => {
      host.curves = curvesOf(upTo(20_000).map((at) => n * 100_000 + at));
      await api.clock.advance(10_000);
      await quick.next();
    };
    await change(1);
    const waiting = out.writableLength;
    for (const n of [2, 3, 4]) await change(n);
    expect([out.writableNeedDrain, out.writableLength]).toEqual([true, waiting]);
    out.socket?.uncork();
    await slow.next();
    expect(await slow.next()).toEqual({
      event: "answer",
      data: { url: CURVES, status: 200, body: host.curves },
    });
  });
});

describe("a watch request", () => {
  test("is accepted only from the login that owns the stream", async () => {
    const { watch } = await open(await logIn());
    for (const other of [await logIn(), ADMIN, VIEWER])
      expect((await watch([CURVES], other)).statusCode).toBe(404);
    expect((await watch([CURVES], {})).statusCode).toBe(401);
    expect(host.asked).toBe(0);
  });

  test("rejects unwatchable paths and accepts the rest", async () => {
    const { watch, next } = await open(ADMIN);
    const others = ["/muster/v1/backup", LIVE, `${CURVES}?index=9&wait=5m`, "/muster/v1/hosts/..\\backup"];
    others.push("/2/instances/..", "/2/instances/%2e%2E", `/2/instances/${"x".repeat(1000)}`, "");
    expect((await watch([...others, CURVES])).json().refused).toEqual(
      others.map((url) => ({ url, message: "live updates are not available for this path" })),
    );
    expect((await next())?.data.url).toBe(CURVES);
  });

  test("is limited per stream and per user", async () => {
    const refusedOf = async (headers: Headers, first: number, count: number) => {
      const urls = upTo(count).map((n) => `/muster/v1/hosts/h${first + n}`);
      return (await (await open(headers)).watch(urls)).json().refused.length as number;
    };
    expect(await refusedOf(ADMIN, 0, WATCHES_MAX + 1)).toBe(1);
    for (let first = WATCHES_MAX; first < WATCHED_RESPONSES_MAX / 2; first += WATCHES_MAX)
      expect(await refusedOf(ADMIN, first, WATCHES_MAX)).toBe(0);
    expect([
      await refusedOf(ADMIN, 1000, 1),
      await refusedOf(ADMIN, 0, 1),
      await refusedOf(VIEWER, 0, 1),
    ]).toEqual([1, 0, 0]);
  });
});
