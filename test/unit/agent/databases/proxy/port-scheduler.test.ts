import { once } from "node:events";
import { Readable } from "node:stream";
import { setImmediate as nextTurn } from "node:timers/promises";

import { expect, test } from "vitest";

import { PortScheduler } from "#agent/databases/proxy/port-scheduler.ts";

const FLOW = { source: "client", isReady: () => true, bytesMax: 1 };

/** A stream that has already received all of its data. */
function streamOf(text: string): Readable {
  const stream = new Readable({ read() {} });
  stream.push(text);
  stream.push(null);
  return stream;
}

function useUpSlice(): void {
  const untilMs = performance.now() + 1;
  while (performance.now() < untilMs);
}

test("a quiet port's data does not wait for a busy port's backlog, which arrives whole and in order", async () => {
  const seen: string[] = [];
  const [busy, quiet] = [streamOf("0123456789"), streamOf("q")];
  new PortScheduler().pace(busy, FLOW);
  busy.on("data", (bytes) => {
    seen.push(String(bytes));
    useUpSlice();
  });
  await nextTurn();
  new PortScheduler().pace(quiet, FLOW);
  quiet.on("data", (bytes) => seen.push(String(bytes)));
  await once(busy, "end");
  expect(seen.indexOf("q")).toBeLessThan(4);
  expect(seen.join("").replace("q", "")).toBe("0123456789");
});

test("a stream is not read, and does not end, until its receiver is ready", async () => {
  let [isReady, seen] = [false, ""];
  const stream = streamOf("ab");
  const resume = new PortScheduler().pace(stream, { ...FLOW, isReady: () => isReady });
  stream.on("data", (bytes) => (seen += String(bytes)));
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
