import { request as httpRequest } from "node:http";

import type { LightMyRequestResponse } from "fastify";
import { afterEach, beforeEach, describe, expect, test } from "vitest";

import { Listeners } from "#agent/api/socket-listeners.ts";
import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import { BOOTSTRAP_WAITERS_MAX } from "#shared/lib/limits.ts";
import { ADMIN, FakeApi, SEED_TIME } from "#test/support/fakes/fake-api.ts";

// Checks that GET /v1/bootstrap with `?wait=` blocks until the state changes or the wait times out.

let api: FakeApi;
beforeEach(() => {
  api = new FakeApi();
});
afterEach(async () => {
  await api[Symbol.asyncDispose]();
});

const attempt = { action: "join_cluster", attempt: 1, startedAt: SEED_TIME } as const;
const INITIATED = { name: "initiated", ...attempt } as const;
const RUNNING = { name: "running", ...attempt } as const;
const failure = { code: "connect_error", details: { message: "m" } } as const;
const ERROR = { name: "error", ...attempt, endedAt: SEED_TIME, failure } as const;

/** An in-flight read; `settled` becomes true when the response arrives. */
class PendingRead {
  readonly response: Promise<LightMyRequestResponse>;
  settled = false;

  constructor(query: string, headers: Record<string, string> = {}, remoteAddress = "127.0.0.1") {
    this.response = api.app.inject({ method: "GET", url: `/v1/bootstrap?${query}`, headers, remoteAddress });
    void this.response.finally(() => {
      this.settled = true;
    });
  }

  async state(): Promise<string> {
    const response = await this.response;
    expect(response.statusCode).toBe(200);
    return response.json().bootstrap_status.state as string;
  }
}

/** Starts a read and runs the event loop until the read blocks or completes. */
async function startRead(query: string, headers: Record<string, string> = {}): Promise<PendingRead> {
  const pending = new PendingRead(query, headers);
  await yieldEventLoop();
  return pending;
}

async function yieldEventLoop(count = 20): Promise<void> {
  for (let i = 0; i < count; i += 1) await new Promise((resolve) => setImmediate(resolve));
}

describe("GET /v1/bootstrap?wait=", () => {
  test("returns on the next state change", async () => {
    api.bootstrap.state = INITIATED;
    const pending = await startRead("wait=30s");
    expect(pending.settled).toBe(false);
    api.bootstrap.state = RUNNING;
    expect(await pending.state()).toBe("joining_cluster");
  });

  test("does not return on step progress", async () => {
    api.bootstrap.state = RUNNING;
    const pending = await startRead("wait=30s");
    api.bootstrap.steps = [{ name: "contact", state: "running", start: SEED_TIME, end: null }];
    api.bootstrap.state = { ...RUNNING };
    await yieldEventLoop();
    expect(pending.settled).toBe(false);
    api.bootstrap.state = ERROR;
    expect(await pending.state()).toBe("error");
  });

  test("returns the unchanged state on timeout", async () => {
    api.bootstrap.state = RUNNING;
    const pending = await startRead("wait=30s");
    await api.clock.advance(29_999);
    await yieldEventLoop();
    expect(pending.settled).toBe(false);
    await api.clock.advance(1);
    expect(await pending.state()).toBe("joining_cluster");
  });

  test("returns immediately if the state differs from ?state=", async () => {
    api.bootstrap.state = ERROR;
    expect(await (await startRead("wait=30s&state=joining_cluster")).state()).toBe("error");
    const pending = await startRead("wait=30s&state=error");
    expect(pending.settled).toBe(false);
    api.bootstrap.state = INITIATED;
    expect(await pending.state()).toBe("initiated");
  });

  test.each(["wait=5", "wait=soon", "wait=11m", "wait=", "wait=1s&wait=2s", "wait=1s&state=asleep"])(
    "%s is refused",
    async (query) => {
      const { statusCode, json } = await new PendingRead(query).response;
      expect([statusCode, json().error_code]).toEqual([400, "config_error"]);
    },
  );

  test("an anonymous waiter gets only the state once the host is a member", async () => {
    api.bootstrap.state = RUNNING;
    const pending = await startRead("wait=30s");
    await api.createCluster();
    expect((await pending.response).json()).toEqual({ bootstrap_status: { state: "completed" } });
  });

  test("a member requires credentials from waiters", async () => {
    await api.createCluster();
    expect((await new PendingRead("wait=30s").response).statusCode).toBe(401);
    const pending = await startRead("wait=30s", ADMIN);
    api.bootstrap.state = { name: "idle", reason: "it left" };
    expect(await pending.state()).toBe("idle");
  });

  test("limits one address to half the waiters and returns 503 beyond that", async () => {
    const waiting = [];
    for (let i = 0; i < BOOTSTRAP_WAITERS_MAX / 2; i += 1) waiting.push(new PendingRead("wait=30s"));
    await yieldEventLoop();
    const { statusCode, json, headers } = await new PendingRead("wait=30s").response;
    expect([statusCode, json().error_code, headers["retry-after"]]).toEqual([503, "overloaded", "1"]);
    expect((await new PendingRead("").response).statusCode).toBe(200);
    waiting.push(new PendingRead("wait=30s", {}, "127.0.0.2"));
    await yieldEventLoop();
    api.bootstrap.state = INITIATED;
    for (const pending of waiting) expect(await pending.state()).toBe("initiated");
    const again = await startRead("wait=30s");
    expect(again.settled).toBe(false);
    api.bootstrap.state = RUNNING;
    await again.response;
  });

  test("responds to waiters on shutdown", async () => {
    const pending = await startRead("wait=30s");
    await api.app.close();
    expect(await pending.state()).toBe("idle");
  });

  test("a client disconnect frees its slot", async () => {
    const deps = { app: api.app, clock: new SystemClock(), log: api.log };
    const listen = [{ type: "tcp", scheme: "http", address: "127.0.0.1", port: 0 }] as const;
    const listeners = new Listeners(deps, { listen, tls: null, hostAddresses: () => [] });
    await listeners.start();
    const all = Array.from({ length: BOOTSTRAP_WAITERS_MAX / 2 - 1 }, () => new PendingRead("wait=10m"));
    await yieldEventLoop();
    const timers = api.clock.timers;
    const held = httpRequest(`${listeners.urls[0] ?? ""}/v1/bootstrap?wait=10m`);
    held.on("error", () => undefined);
    held.end();
    await expect.poll(() => api.clock.timers).toBe(timers + 1);
    const probe = async (): Promise<number> => {
      const pending = await startRead("wait=1ms");
      await api.clock.advance(1);
      return (await pending.response).statusCode;
    };
    expect(await probe()).toBe(503);
    held.destroy();
    await expect.poll(probe).toBe(200);
    expect(api.log.matching("request failed")).toEqual([]);
    api.bootstrap.state = INITIATED;
    await Promise.all(all.map(({ response }) => response));
    await listeners.close(0);
  });
});
