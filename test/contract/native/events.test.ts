import { subscribe, unsubscribe } from "node:diagnostics_channel";
import { once } from "node:events";
import { type IncomingMessage, request, type ServerResponse } from "node:http";

import { afterEach, beforeEach, describe, expect, test } from "vitest";

import { Listeners } from "#agent/api/socket-listeners.ts";
import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import { EVENT_QUEUE_MAX, EVENT_STREAMS_MAX } from "#shared/lib/limits.ts";
import { ADMIN, basic, FakeApi, VIEWER } from "#test/support/fakes/fake-api.ts";

let api: FakeApi;
let listeners: Listeners;
let port: number;
beforeEach(async () => {
  api = new FakeApi();
  await api.createCluster();
  const deps = { app: api.app, clock: new SystemClock(), log: api.log };
  const listen = [{ type: "tcp", scheme: "http", address: "127.0.0.1", port: 0 }] as const;
  listeners = new Listeners(deps, { listen, tls: null, hostAddresses: () => [] });
  await listeners.start();
  port = Number(new URL(listeners.urls[0] ?? "").port);
});
afterEach(async () => {
  await listeners.close(0);
});

/** An event's id is the index, stamped with the cluster's id and incarnation. */
const eventId = (index: number) => `22222222-1-${index}`;

interface SentEvent {
  readonly event: string;
  readonly id: string;
  readonly data: { readonly index: number; readonly changes?: readonly { readonly id: string }[] };
}

/** Event stream reader. `next` waits for the next event and returns null when the stream ends. */
class Reader {
  readonly response: IncomingMessage;
  readonly #chunks: AsyncIterator<Buffer>;
  #text = "";
  comments = 0;

  constructor(response: IncomingMessage) {
    this.response = response;
    this.#chunks = response[Symbol.asyncIterator]() as AsyncIterator<Buffer>;
  }

  async next(): Promise<SentEvent | null> {
    for (;;) {
      const end = this.#text.indexOf("\n\n");
      if (end < 0) {
        const { done, value } = await this.#chunks.next();
        if (done === true) return null;
        this.#text += value.toString();
        continue;
      }
      const lines = this.#text.slice(0, end).split("\n");
      this.#text = this.#text.slice(end + 2);
      const field = (name: string) =>
        lines.find((line) => line.startsWith(`${name}: `))?.slice(name.length + 2);
      if (lines[0]?.startsWith(":") === true) this.comments += 1;
      const [event, data] = [field("event"), field("data")];
      if (event === undefined || data === undefined) continue;
      return { event, id: field("id") ?? "", data: JSON.parse(data) as SentEvent["data"] };
    }
  }
}

async function open(query = "", headers: Record<string, string> = {}): Promise<Reader> {
  const path = `/muster/v1/events${query}`;
  const sent = request({ host: "127.0.0.1", port, path, headers: { ...ADMIN, ...headers } });
  sent.end();
  const [response] = (await once(sent, "response")) as [IncomingMessage];
  return new Reader(response);
}

let names = 0;
/** Creates a zone on the first call and renames it on later calls. Returns the log index. */
async function change(): Promise<number> {
  names += 1;
  const name = `${"x".repeat(100)}${names}`;
  const made = api.registry.state.zones.has(1);
  const command = made
    ? ({ type: "zone.rename", id: 1, name } as const)
    : ({ type: "zone.create", name } as const);
  return (await api.registry.submit(command, { by: "admin" })).index;
}

function position() {
  const { index } = api.registry.state;
  return { id: eventId(index), data: { index } };
}

describe("GET events", () => {
  test("sends a start event, then each change as it is applied", async () => {
    const reader = await open();
    expect(reader.response.headers["content-type"]).toBe("text/event-stream");
    expect(await reader.next()).toEqual({ event: "start", ...position() });
    const index = await change();
    expect(await reader.next()).toMatchObject({
      event: "changes",
      id: eventId(index),
      data: { index, changes: [{ topic: "zones", op: "set", id: "1" }] },
    });
  });

  test.each([
    ["?from=N", (index: number) => open(`?from=${index}`)],
    ["?from=ID", (index: number) => open(`?from=${eventId(index)}`)],
    ["Last-Event-ID", (index: number) => open("", { "last-event-id": eventId(index) })],
  ])("%s resumes after that index without gaps or duplicates", async (_how, openAfter) => {
    const first = await change();
    const [second, third] = [await change(), await change()];
    const reader = await openAfter(first);
    const received = [await reader.next(), await reader.next(), await reader.next()];
    expect(received.map((event) => [event?.event, event?.id])).toEqual([
      ["start", eventId(first)],
      ["changes", eventId(second)],
      ["changes", eventId(third)],
    ]);
    const fourth = await change();
    expect((await reader.next())?.id).toBe(eventId(fourth));
  });

  test("Last-Event-ID takes precedence over ?from", async () => {
    const [first, second] = [await change(), await change()];
    const reader = await open(`?from=${first}`, { "last-event-id": eventId(second) });
    expect(await reader.next()).toMatchObject({ event: "start", id: eventId(second) });
  });

  test("sends reset for an index older than the retained events, then continues", async () => {
    const reader = await open("?from=0");
    expect(await reader.next()).toEqual({ event: "reset", ...position() });
    const index = await change();
    expect((await reader.next())?.id).toBe(eventId(index));
  });

  test("retains at most EVENT_QUEUE_MAX events", async () => {
    const first = await change();
    for (let i = 0; i < EVENT_QUEUE_MAX; i += 1) await change();
    expect((await (await open(`?from=${first}`)).next())?.event).toBe("start");
    expect((await (await open(`?from=${first - 1}`)).next())?.event).toBe("reset");
  });

  test("sends reset for a future index that is not reached", async () => {
    // The fake registry waits in real time, so shorten its timeout.
    const waitForIndex = api.registry.waitForIndex.bind(api.registry);
    api.registry.waitForIndex = (index, options) =>
      waitForIndex(index, { ...options, timeoutMs: options.timeoutMs / 100 });
    const reader = await open("?from=999999");
    expect(await reader.next()).toEqual({ event: "reset", ...position() });
  });

  test("waits for an upcoming index of the same history without a reset", async () => {
    const { index } = api.registry.state;
    const reader = await open("", { "last-event-id": eventId(index + 2) });
    const [first] = [reader.next(), await change(), await change()];
    expect(await first).toMatchObject({ event: "start", id: eventId(index + 2) });
    const next = await change();
    expect((await reader.next())?.id).toBe(eventId(next));
  });

  test.each(["22222222-2-1", "33333333-1-1"])(
    "sends reset for an id from another cluster or incarnation (%s)",
    async (id) => {
      const reader = await open("", { "last-event-id": id });
      expect(await reader.next()).toEqual({ event: "reset", ...position() });
    },
  );

  test.each(["-1", "x", "22222222-1-", "1.5"])("?from=%s is refused", async (from) => {
    const { response } = await open(`?from=${from}`);
    expect(response.statusCode).toBe(400);
    response.resume();
  });

  test.each([
    ["a newer state", 500],
    ["a state of the same index", 1],
    ["an older state", 0],
  ])("replacing the registry with %s resets readers", async (_what, index) => {
    const reader = await open();
    expect((await reader.next())?.event).toBe("start");
    api.registry.replace({ ...api.registry.state, index });
    expect(await reader.next()).toEqual({ event: "reset", id: eventId(index), data: { index } });
    expect(await reader.next()).toBe(null);
  });

  test("sends periodic keep-alive comments", async () => {
    const reader = await open();
    await reader.next();
    await api.clock.advance(15_000);
    await change();
    await reader.next();
    expect(reader.comments).toBe(1);
  });

  test("resets and closes a stalled reader instead of buffering for it", async () => {
    const reader = await open();
    expect((await reader.next())?.event).toBe("start");
    reader.response.pause();
    // Produce far more events than the socket buffers hold.
    for (let i = 0; i < EVENT_QUEUE_MAX * 12; i += 1) await change();
    const events: string[] = [];
    for (let event = await reader.next(); event !== null; event = await reader.next())
      events.push(event.event);
    expect(events.at(-1)).toBe("reset");
    expect(events.length).toBeLessThan(EVENT_QUEUE_MAX * 12);
  });

  test("limits one user and address to half the streams, and frees a slot on disconnect", async () => {
    await api.addViewer();
    const readers = await Promise.all(Array.from({ length: EVENT_STREAMS_MAX / 2 }, () => open()));
    const refused = await open();
    expect(refused.response.statusCode).toBe(503);
    refused.response.resume();
    readers.push(await open("", VIEWER));
    expect(readers.at(-1)?.response.statusCode).toBe(200);
    readers[0]?.response.destroy();
    await expect.poll(async () => (await open()).response.statusCode).toBe(200);
    for (const { response } of readers) response.destroy();
  });

  test("closes only the streams of a user who is deleted or changes password", async () => {
    await api.addViewer();
    const [viewer, admin] = [await open("", VIEWER), await open()];
    const waiting = await open(`?from=${eventId(999)}`, VIEWER);
    for (const reader of [viewer, admin]) expect((await reader.next())?.event).toBe("start");
    await api.registry.submit({ type: "user.update", name: "eve", role: "admin" }, { by: "admin" });
    expect((await viewer.next())?.event).toBe("changes");
    await api.registry.submit(
      { type: "user.update", name: "eve", verifier: api.passwords.verifier("new") },
      { by: "admin" },
    );
    expect([await viewer.next(), await waiting.next()]).toEqual([null, null]);
    const again = await open("", basic("eve", "new"));
    await again.next();
    await api.registry.submit({ type: "user.delete", name: "eve" }, { by: "admin" });
    expect(await again.next()).toBeNull();
    for (let i = 0; i < 3; i += 1) expect((await admin.next())?.event).toBe("changes");
  });

  test("closes a waiting stream when a snapshot removes its user", async () => {
    await api.addViewer();
    const [viewer, admin] = [
      await open(`?from=${eventId(999)}`, VIEWER),
      await open(`?from=${eventId(999)}`),
    ];
    api.registry.applyAsSnapshot({ type: "user.delete", name: "eve" });
    expect(await viewer.next()).toBeNull();
    expect(admin.response.readableEnded).toBe(false);
  });

  test("a disconnect during authentication leaks no stream slot", async () => {
    await api.addViewer();
    const requestStarted = new Promise<ServerResponse>((resolve) => {
      const name = "http.server.request.start";
      const onRequest = (message: unknown): void => {
        unsubscribe(name, onRequest);
        resolve((message as { readonly response: ServerResponse }).response);
      };
      subscribe(name, onRequest);
    });
    api.passwords.hold();
    const early = request({ host: "127.0.0.1", port, path: "/muster/v1/events", headers: VIEWER });
    early.on("error", () => undefined).end();
    const response = await requestStarted;
    await expect.poll(() => api.passwords.hashes).toBe(1);
    early.destroy();
    await once(response, "close");
    api.passwords.release();

    const readers = await Promise.all(Array.from({ length: EVENT_STREAMS_MAX / 2 }, () => open("", VIEWER)));
    expect(readers.filter(({ response }) => response.statusCode !== 200)).toEqual([]);
    for (const { response } of readers) response.destroy();
  });

  test("HEAD returns the content type; an anonymous GET returns 401", async () => {
    const head = await api.app.inject({ method: "HEAD", url: "/muster/v1/events", headers: ADMIN });
    expect([head.statusCode, head.headers["content-type"]]).toEqual([200, "text/event-stream"]);
    expect((await api.app.inject({ method: "GET", url: "/muster/v1/events" })).statusCode).toBe(401);
  });
});
