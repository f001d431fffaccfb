import type { Socket } from "node:net";
import { Duplex } from "node:stream";

import { expect, test } from "vitest";

import { WorkQueue } from "#agent/lib/fair-scheduling/work-queue.ts";
import { SentinelConnection } from "#agent/databases/discovery/sentinel-connection.ts";
import { SENTINEL_UNREAD_BYTES_MAX } from "#shared/lib/limits.ts";
import { newSession, type SentinelContext } from "#shared/databases/discovery/sentinel-session.ts";

const CLUSTER_VIEW: SentinelContext = {
  sets: [],
  self: { id: "host-1", host: "127.0.0.1", port: "26379" },
  others: [],
  conditionOf: () => null,
  quorum: 1,
  version: "0.3.0",
  checkPassword: null,
};

/** Fake client connection that consumes output only when the test calls `consume`. */
class SlowClient extends Duplex {
  received = "";
  #read: (() => void) | null = null;
  override _read(): void {}
  override _write(bytes: Buffer, _encoding: string, done: () => void): void {
    this.received += String(bytes);
    this.#read = done;
  }
  consume(): void {
    const read = this.#read;
    this.#read = null;
    read?.();
  }
  setTimeout(): this {
    return this;
  }
}

const deps = (monotonicMs = () => 0) => ({
  clusterView: () => CLUSTER_VIEW,
  work: new WorkQueue({ clock: { monotonicMs } }),
});
const turn = () => new Promise((resolve) => setImmediate(resolve));

test("pauses responses while the client does not read, and resumes when it does", async () => {
  const client = new SlowClient();
  const caller = new SentinelConnection(deps(), client as unknown as Socket, newSession(1));
  expect(caller).toBeDefined();
  const text = "x".repeat(8000);
  client.push(`PING ${text}\r\n`.repeat(1000));
  await turn();
  expect(client.writableLength).toBeLessThan(100_000);
  for (let n = 0; n < 3000; n += 1) {
    client.consume();
    await turn();
  }
  expect(client.received.split(text)).toHaveLength(1001);
});

test("disconnects a subscriber that does not read its messages", async () => {
  const client = new SlowClient();
  const caller = new SentinelConnection(deps(), client as unknown as Socket, newSession(1));
  client.push("PSUBSCRIBE *\r\n");
  await turn();
  const message = "x".repeat(1000);
  for (let bytes = 0; bytes <= SENTINEL_UNREAD_BYTES_MAX; bytes += message.length) {
    expect(client.destroyed).toBe(false);
    caller.publish({ channel: "+slave", message });
    if (client.writableLength > SENTINEL_UNREAD_BYTES_MAX) break;
  }
  expect(client.destroyed).toBe(true);
});

test("responds to queued commands after the client half-closes", async () => {
  const client = new SlowClient({ allowHalfOpen: false });
  let nowMs = 0;
  expect(
    new SentinelConnection(
      deps(() => (nowMs += 1000)),
      client as unknown as Socket,
      newSession(1),
    ),
  ).toBeDefined();
  client.push("PING\r\n".repeat(20));
  client.push(null);
  while (!client.destroyed) {
    client.consume();
    await turn();
  }
  expect(client.received).toBe("+PONG\r\n".repeat(20));
});
