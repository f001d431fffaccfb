import { once } from "node:events";
import { Readable } from "node:stream";
import { setImmediate as nextTurn } from "node:timers/promises";

import { expect, test } from "vitest";

import { PortScheduler } from "#agent/databases/proxy/port-scheduler.ts";

const FLOW = { source: "client", isReady: () => true, bytesMax: 2000 };
const BACKLOG = Array.from({ length: 10 }, (_, digit) => String(digit).repeat(FLOW.bytesMax));

/** A stream that has already received all of its data. */
function streamOf(...chunks: readonly string[]): Readable {
  const stream = new Readable({ read() {} });
  for (const chunk of chunks) stream.push(chunk);
  stream.push(null);
  return stream;
}

function useUpSlice(): void {
  const untilMs = performance.now() + 1;
  while (performance.now() < untilMs);
}

test("a quiet port's data does not wait for a busy port's backlog, which arrives whole and in order", async () => {
  const seen: string[] = [];
  const [busy, quiet] = [streamOf(BACKLOG.join("")), streamOf("q")];
  const deliver = (bytes: Buffer): void => {
    seen.push(String(bytes));
    useUpSlice();
  };
  new PortScheduler().pace(busy, { ...FLOW, deliver });
  await nextTurn();
  new PortScheduler().pace(quiet, { ...FLOW, deliver });
  await once(busy, "end");
  expect(seen.indexOf("q")).toBeLessThan(4);
  expect(seen.filter((text) => text !== "q")).toEqual(BACKLOG);
});

test("many clients' small requests are spread over several turns, and keep their order", async () => {
  const scheduler = new PortScheduler();
  const clients = Array.from({ length: 110 }, () => ({ stream: streamOf("a", "b", "c"), seen: "" }));
  for (const client of clients) {
    const deliver = (bytes: Buffer): void => {
      client.seen += String(bytes);
      useUpSlice();
    };
    scheduler.pace(client.stream, { ...FLOW, deliver });
  }
  const ended = Promise.all(clients.map(({ stream }) => once(stream, "end")));
  await nextTurn();
  expect(clients.at(-1)?.seen).toBe("");
  await ended;
  expect(new Set(clients.map(({ seen }) => seen))).toEqual(new Set(["abc"]));
});

test("a stream is not read, and does not end, until its receiver is ready", async () => {
  let [isReady, seen] = [false, ""];
  const stream = streamOf("ab");
  const deliver = (bytes: Buffer): void => void (seen += String(bytes));
  const resume = new PortScheduler().pace(stream, { ...FLOW, isReady: () => isReady, deliver });
  await nextTurn();
  expect([seen, stream.readableEnded]).toEqual(["", false]);
  isReady = true;
  resume();
  await once(stream, "end");
  expect(seen).toBe("ab");
});

test("a port starts one TLS handshake in each turn of the event loop", async () => {
  const scheduler = new PortScheduler();
  let started = 0;
  for (let client = 0; client < 100; client += 1)
    scheduler.open("client", { isTls: true }, () => void (started += 1));
  expect(started).toBe(1);
  await nextTurn();
  expect(started).toBe(2);
});
