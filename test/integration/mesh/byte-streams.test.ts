import { randomBytes } from "node:crypto";

import { afterEach, beforeEach, describe, expect, test } from "vitest";

import { BYTE_STREAMS_MAX } from "#agent/cluster/mesh/byte-streams.ts";
import type { Mesh } from "#agent/cluster/mesh/mesh-transport.ts";
import { STREAM_BUFFER_BYTES_MAX } from "#agent/cluster/mesh/stream-channel.ts";
import type { Clock, IntervalTimer } from "#agent/ports/clock.ts";
import type { ByteSource } from "#agent/ports/mesh-transport.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { TcpRelay } from "#test/support/tcp-relay.ts";
import { addressOf, CLUSTER, MeshHarness, until, untilMeshed } from "./harness.ts";
import { SystemClock } from "#agent/lib/clock/system-clock.ts";

/** A clock whose intervals fire only when the test says so. */
class ManualIntervals extends SystemClock {
  readonly #intervals = new Map<Parameters<Clock["every"]>[1], number>();

  override every(ms: number, callback: (lateMs: number) => void): IntervalTimer {
    this.#intervals.set(callback, ms);
    return {
      pause: () => {},
      resume: () => {},
      [Symbol.dispose]: () => void this.#intervals.delete(callback),
    };
  }

  fire(periodMs: number, times: number): void {
    for (let n = 0; n < times; n += 1)
      for (const [callback, ms] of this.#intervals) if (ms === periodMs) callback(0);
  }
}

const CONTENT = randomBytes(STREAM_BUFFER_BYTES_MAX + 4_000_000);
const SHORT = CONTENT.subarray(0, 100_000);
const OPTIONS = { stallMs: 30_000, signal: new AbortController().signal };
let harness: MeshHarness;
let relay: TcpRelay;
let clock: ManualIntervals;
let sender: Mesh;
let reader: Mesh;

/** Links two meshes, of which only one can dial the other. */
async function connect(dialer: string): Promise<void> {
  [harness, clock] = [new MeshHarness(), new ManualIntervals()];
  const [{ mesh: listening }, { mesh: dialing }] = [
    await harness.add({ clock }),
    await harness.add({ clock }),
  ];
  relay = await TcpRelay.start(Number(listening.listenAddrs()[0]?.split("/")[4]));
  [sender, reader] = dialer === "sender" ? [dialing, listening] : [listening, dialing];
  for (const mesh of [sender, reader]) mesh.setCluster(CLUSTER);
  listening.replicas([{ peer: dialing.self, meshAddrs: [] }]);
  dialing.setLinks(new Set());
  dialing.replicas([{ peer: listening.self, meshAddrs: [`/ip4/127.0.0.1/tcp/${relay.port}`] }]);
  await dialing.isResponsive(listening.self);
  dialing.setLinks(null);
  await untilMeshed(harness.nodes);
}

afterEach(async () => {
  await harness[Symbol.asyncDispose]();
  relay[Symbol.dispose]();
});

const open = (source: ByteSource, options = OPTIONS) =>
  reader.streams.read(sender.self, sender.streams.offer(reader.self, source).ticket, options);

async function collect(stream: AsyncIterable<Buffer>, afterFirst?: () => unknown): Promise<Buffer> {
  const chunks = [];
  for await (const chunk of stream) if (chunks.push(Buffer.from(chunk)) === 1) await afterFirst?.();
  return Buffer.concat(chunks);
}

function endlessSource() {
  const state = { bytes: 0, isClosed: false };
  function* source(): Generator<Buffer> {
    try {
      for (; ; state.bytes += SHORT.length) yield SHORT;
    } finally {
      state.isClosed = true;
    }
  }
  return { state, source };
}

describe.each(["reader", "sender"])("if only the %s can dial", (dialer) => {
  beforeEach(() => connect(dialer));

  test("consecutive streams share one connection beside the link, and concurrent ones do not mix", async () => {
    for (const content of [SHORT, Buffer.alloc(0), SHORT])
      expect((await collect(open(() => [content]))).equals(content)).toBe(true);
    expect(relay.connections).toHaveLength(2);
    const contents = Array.from({ length: 6 }, () => randomBytes(100_000));
    const copies = await Promise.all(contents.map((content) => collect(open(() => [content]))));
    expect(Buffer.concat(copies).equals(Buffer.concat(contents))).toBe(true);
  });

  test("a stream that can be read only once resumes after all connections broke", async () => {
    const chunks = [CONTENT].values();
    const copy = await collect(
      open(() => chunks),
      () => relay.breakAll(),
    );
    expect(copy.equals(CONTENT)).toBe(true);
  });
});

describe("a stream", () => {
  beforeEach(() => connect("reader"));

  test("replaces a silent connection, and sends again what was lost on it", async () => {
    const hasFirst = Promise.withResolvers<void>();
    const stream = open(async function* () {
      yield Buffer.from("first,");
      await hasFirst.promise;
      relay.silenceNewest();
      yield Buffer.from("lost");
      clock.fire(5000, 4);
    });
    expect(String(await collect(stream, hasFirst.resolve))).toBe("first,lost");
  });

  test("waits for a slow reader, and closes its source when the reader gives up", async () => {
    const { state, source } = endlessSource();
    const stream = open(source);
    await stream.next();
    await until(() => state.bytes > STREAM_BUFFER_BYTES_MAX - SHORT.length);
    await collect(open(() => [CONTENT]));
    expect(state.bytes).toBeLessThan(STREAM_BUFFER_BYTES_MAX + 2 ** 20);
    expect(relay.connections).toHaveLength(3);
    await stream.return(undefined);
    await until(() => state.isClosed);
  });

  test("fails with its source's error instead of ending early", async () => {
    const stream = open(function* () {
      yield SHORT;
      throw new AppError("not_found", { what: "the rest" });
    });
    await expect(collect(stream)).rejects.toMatchObject({ kind: "not_found" });
  });

  test("fails if its source stalls", async () => {
    const stream = open(async function* () {
      yield Buffer.from("x");
      await new Promise(() => {});
    });
    await expect(collect(stream, () => clock.fire(1000, 31))).rejects.toMatchObject({ kind: "peer_timeout" });
  });

  test.each<[string, (abort: AbortController) => void]>([
    ["its signal aborts", (abort) => abort.abort()],
    ["its reader takes nothing", () => clock.fire(60_000, 2)],
    ["its peers remove each other", () => [sender, reader].forEach((mesh) => mesh.replicas([]))],
    [
      "the cluster is recovered",
      () => [sender, reader].forEach((mesh) => mesh.setCluster({ ...CLUSTER, incarnation: 2 })),
    ],
  ])("ends on both sides when %s", async (_when, trigger) => {
    const [{ state, source }, abort] = [endlessSource(), new AbortController()];
    const stream = open(source, { ...OPTIONS, signal: abort.signal });
    await expect(collect(stream, () => trigger(abort))).rejects.toThrow();
    await until(() => state.isClosed);
  });

  test("is sent only once, and only to the member that it was offered to", async () => {
    const other = addressOf((await harness.add()).mesh).peer;
    const read = ({ ticket }: { ticket: string }) =>
      collect(reader.streams.read(sender.self, ticket, OPTIONS));
    const own = sender.streams.offer(reader.self, () => [SHORT]);
    await read(own);
    for (const offer of [own, sender.streams.offer(other, () => [SHORT])])
      await expect(read(offer)).rejects.toMatchObject({ kind: "change_refused" });
  });

  test("is refused beyond the limit, until unread offers expire", () => {
    const offer = () => sender.streams.offer(reader.self, () => []);
    for (let n = 0; n < BYTE_STREAMS_MAX; n += 1) offer();
    expect(offer).toThrow("at its limit");
    clock.fire(60_000, 2);
    expect(offer).not.toThrow();
  });
});

describe("a non-member", () => {
  let stranger: Mesh;
  const read = (ticket: string) =>
    stranger.streams.read(
      { peer: sender.self, meshAddrs: [`/ip4/127.0.0.1/tcp/${relay.port}`] },
      ticket,
      OPTIONS,
    );

  beforeEach(async () => {
    await connect("reader");
    stranger = (await harness.add()).mesh;
  });

  test("reads what is offered to it, also after its connection broke", async () => {
    const { ticket } = sender.streams.offer(stranger.self, () => [CONTENT]);
    expect((await collect(read(ticket), () => relay.breakAll())).equals(CONTENT)).toBe(true);
  });

  test("cannot read a member's stream, even while it has an offer of its own", async () => {
    using _own = sender.streams.offer(stranger.self, () => [SHORT]);
    const { ticket } = sender.streams.offer(reader.self, () => [SHORT]);
    await expect(collect(read(ticket))).rejects.toMatchObject({ kind: "change_refused" });
  });

  test("gets no stream channel without an offer", async () => {
    const { ticket } = sender.streams.offer(reader.self, () => [SHORT]);
    await expect(collect(read(ticket))).rejects.toMatchObject({ kind: "peer_unreachable" });
  });
});
