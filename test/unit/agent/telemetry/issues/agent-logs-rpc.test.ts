import { PassThrough } from "node:stream";

import { expect, test } from "vitest";

import { MeshAgentLogs } from "#agent/telemetry/issues/agent-logs-rpc.ts";
import { createLog } from "#agent/telemetry/log/logger.ts";
import { LOG_BYTES_MAX, LOG_LINES_MAX } from "#shared/lib/limits.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { FakeMesh } from "#test/support/fakes/fake-mesh.ts";
import { LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";

const NEVER = new AbortController().signal;

/** Creates two agents: "far" writes `log`, and "near" reads that log over the mesh. */
async function twoAgents(format: "json" | "pretty" = "json") {
  const clock = new FakeClock();
  const mesh = new FakeMesh({ clock });
  const log = await createLog({ level: "info", format, host: "far" }, new PassThrough().resume());
  const common = { clock, registry: new LocalRegistry() };
  new MeshAgentLogs({ ...common, transport: mesh.join("far"), logBuffer: log.recent }).start();
  const reader = new MeshAgentLogs({ ...common, transport: mesh.join("near"), logBuffer: null });
  const read = (cursor = "", lines = LOG_LINES_MAX) => reader.read("far", { lines, cursor });
  return { clock, mesh, log, asker: reader, read };
}

test.each(["json", "pretty"] as const)(
  "returns a %s log in readable form with secrets redacted",
  async (format) => {
    const { log, read } = await twoAgents(format);
    log.debug({}, "too fine");
    const fields = { password: "hunter2", why: `muster1.${"a".repeat(20)}\n\u009b2J`, host: "other", n: 1 };
    log.child({ part: "api" }).warn(fields, "refused");
    log.error({}, "bare");
    expect((await read()).text.replaceAll(/^\S+Z /gm, "")).toBe(
      'WARN api: refused host=other password="[secret]" why="[secret]\\n\\u009b2J" n=1\nERROR bare\n',
    );
  },
);

test("a cursor neither skips nor repeats lines while old lines are evicted", async () => {
  const { log, read } = await twoAgents();
  const numbersIn = (text: string) => [...text.matchAll(/ n=(\d+) /g)].map(([, n]) => Number(n));
  const followed: number[] = [];
  let { cursor } = await read();
  const first = cursor;
  for (let n = 0; n < 3000; n += 1) {
    log.warn({ n, pad: "é".repeat(100) }, "line");
    if (n % 100 < 99) continue;
    const chunk = await read(cursor);
    followed.push(...numbersIn(chunk.text));
    cursor = chunk.cursor;
  }
  expect(followed).toEqual(Array.from({ length: 3000 }, (_, n) => n));
  expect(numbersIn((await read("", 2)).text)).toEqual([2998, 2999]);
  // Stale cursors: one points at evicted lines, the other comes from a previous process.
  for (const old of [first, "0.12345678"]) {
    const { text } = await read(old);
    expect(numbersIn(text)).toEqual(followed.slice(-text.split("\n").length + 1));
    expect(Buffer.byteLength(text)).toBeGreaterThan(LOG_BYTES_MAX / 4);
    expect(Buffer.byteLength(text)).toBeLessThan(LOG_BYTES_MAX);
  }
  log.warn({ huge: "x".repeat(LOG_BYTES_MAX) }, "long");
  expect((await read(cursor)).text).toMatch(/^\{"level":"warn".{8000,8200}…\n$/);
});

test("a waiting reader wakes on the next line or after an idle timeout", async () => {
  const { clock, log, asker: reader, read } = await twoAgents();
  for (const wake of [async () => log.warn({}, "news"), () => clock.advance(20_000)]) {
    let isWoken = false;
    const waiting = reader.waitForMore("far", (await read()).cursor, NEVER).then(() => (isWoken = true));
    await read();
    expect(isWoken).toBe(false);
    await wake();
    await waiting;
    expect(clock.timers).toBe(0);
  }
});
