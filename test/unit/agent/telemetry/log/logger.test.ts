import { execFileSync, spawnSync } from "node:child_process";
import { closeSync, openSync } from "node:fs";
import { Writable } from "node:stream";

import { expect, test, vi } from "vitest";

import { createLog, type LogOptions, type RootLog } from "#agent/telemetry/log/logger.ts";
import { AppError } from "#shared/errors/app-error.ts";

async function record(
  options: Partial<LogOptions> = {},
): Promise<{ readonly log: RootLog; readonly text: () => string }> {
  let text = "";
  const sink = new Writable({
    write(chunk: Buffer, _encoding, done) {
      text += chunk.toString();
      done();
    },
  });
  const log = await createLog({ level: "info", format: "json", host: "h1", ...options }, sink);
  return {
    log,
    text: () => {
      log.warn({}, "the end"); // A warning flushes the buffered log lines.
      return text.replaceAll(/^.*the end.*\n?/gmu, "");
    },
  };
}

test("writes one JSON object per line with level, time, host and child fields", async () => {
  const { log, text } = await record();
  log.child({ part: "mesh" }).info({ peers: 3 }, "connected");
  log.debug({}, "too light for this level");
  const lines = text().trimEnd().split("\n");
  expect(lines).toHaveLength(1);
  expect(JSON.parse(lines[0] ?? "")).toMatchObject({
    level: "info",
    host: "h1",
    part: "mesh",
    peers: 3,
    msg: "connected",
    time: expect.stringMatching(/^\d{4}-\d\d-\d\dT.*Z$/),
  });
});

test.each(["info", "error"] as const)(
  "writes audit entries at any level, when started at %s",
  async (level) => {
    const { log, text } = await record({ level });
    const child = log.child({ part: "registry" });
    await log.configure({ level: "warn", format: "json" });
    child.info({}, "too light for this level");
    child.audit({ by: "ann" });
    expect(JSON.parse(text())).toMatchObject({ level: "info", part: "registry", by: "ann", msg: "audit" });
  },
);

test("redacts secrets in fields, nested objects, arrays and child loggers", async () => {
  const { log, text } = await record();
  const secret = "correct horse";
  log.info({ password: secret, headers: { Authorization: secret, "set-cookie": [secret] } }, "a");
  log.info({ request: { body: { credentials: { username: "u", password: secret } } } }, "b");
  log.info({ password: secret }, "the same name again");
  log.info({ users: [{ verifier: { stored_key: secret } }], privateKey: secret }, "c");
  log.child({ token: secret }).child({ api_key: secret }).info({ salt: secret }, "d");
  log.info({ a: { b: { c: { d: { e: { f: { harmless: secret } } } } } } }, "too deep to be looked through");
  expect(text()).not.toContain(secret);
  expect(text().trimEnd().split("\n")).toHaveLength(6);
});

test.each([
  "authorization",
  "cookie",
  "set-cookie",
  "credentials",
  "password",
  "passphrase",
  "secret",
  "token",
  "api-key",
  "private-key",
  "verifier",
  "salt",
  "stored-key",
  "server-key",
  "client-proof",
  "client-key",
  "proof",
  "server-signature",
])("redacts a field by name in any spelling: %s", async (name) => {
  const { log, text } = await record();
  const camel = name.replaceAll(/-(.)/g, (_, letter: string) => letter.toUpperCase());
  const spellings = new Set([name, name.toUpperCase(), name.replaceAll("-", "_"), camel]);
  for (const spelling of spellings) log.info({ [spelling]: "correct horse", beside: "shown" }, spelling);
  const lines = text()
    .trimEnd()
    .split("\n")
    .map((line) => JSON.parse(line) as Record<string, unknown>);
  expect(lines.map(({ msg }) => msg)).toEqual([...spellings]);
  for (const { msg, beside, ...fields } of lines) {
    expect([fields[String(msg)], beside]).toEqual(["[secret]", "shown"]);
  }
});

test("redacts a join token in any field", async () => {
  const { log, text } = await record();
  const token = `muster1.${"eyJpZCI6IngifQ-_".repeat(4)}`;
  log.info({ note: token, list: [`of ${token}, given`], deep: { error: { message: token } } }, "a");
  log.child({ from: token }).info({}, "b");
  expect(text()).not.toContain(token.slice(8));
  expect(text()).toContain("of [secret], given");
});

const refused = Object.assign(new Error("connect ECONNREFUSED"), { syscall: "connect" });

test.each([
  ["error", new AppError("not_found", { what: "the host" })],
  ["error", refused],
  ["warn", new Error("the peer has closed the stream", { cause: refused })],
  ["warn", new AggregateError([refused], "no address responds")],
] as const)("at level %s, logs the expected error %s without a stack", async (level, err) => {
  const { log, text } = await record();
  log[level]({ err }, "failed");
  expect(text()).toContain(err.message);
  expect(text()).not.toContain("stack");
});

test("shows an error by its message, and a defect with one line per stack frame", async () => {
  const { log } = await record();
  log.warn({ err: refused }, "expected");
  log.warn({ err: new TypeError("boom") }, "defect");
  const [expected, defect, frame] = log.recent.read({ lines: 2, cursor: "" }).text.split("\n");
  expect(expected).toMatch(/ WARN expected err="connect ECONNREFUSED"$/);
  expect(defect).toMatch(/ WARN defect err="TypeError: boom"$/);
  expect(frame).toMatch(/^ {4}at .*logger\.test\.ts\S*:\d+/);
});

test("logs an error's type, stack and cause", async () => {
  const { log, text } = await record();
  log.fatal({ err: new TypeError("boom", { cause: new Error("inner") }) }, "dead");
  const { level, err } = JSON.parse(text()) as { level: string; err: { type: string; stack: string } };
  expect([level, err.type]).toEqual(["fatal", "TypeError"]);
  expect(err.stack).toContain("inner");
});

test("writes warnings synchronously in pretty format too", async () => {
  const { log, text } = await record({ format: "pretty" });
  log.warn({ peer: "x" }, "slow");
  expect(text()).toMatch(/WARN: slow\n\s+peer: "x"/);
});

test("batches non-urgent lines for a short delay", async () => {
  vi.useFakeTimers();
  try {
    const chunks: string[] = [];
    const sink = { write: (text: string) => void chunks.push(text) };
    const log = await createLog({ level: "info", format: "json", host: "h1" }, sink);
    log.info({}, "one");
    vi.advanceTimersByTime(30);
    log.info({}, "two");
    expect(chunks).toEqual([]);
    vi.advanceTimersByTime(20);
    expect(chunks.map((chunk) => chunk.match(/"msg":"\w+"/g))).toEqual([['"msg":"one"', '"msg":"two"']]);
    log.info({ text: "x".repeat(40_000) }, "three"); // An oversized line is flushed immediately.
    expect(chunks).toHaveLength(2);
  } finally {
    vi.useRealTimers();
  }
});

test("buffered lines keep their order, timestamps and original field values", async () => {
  vi.useFakeTimers({ now: Date.UTC(2026, 0, 1, 0, 0, 0, 7) });
  try {
    const { log, text } = await record();
    const fields = { n: 1 };
    log.info(fields, "plain");
    fields.n = 2;
    vi.advanceTimersByTime(10);
    log.child({ part: "mesh" }).info({ list: [fields] }, "with a list");
    fields.n = 3;
    vi.advanceTimersByTime(983);
    log.info(fields, "plain again");
    vi.advanceTimersByTime(1);
    const lines = text().trimEnd().split("\n");
    expect(lines.map((line) => JSON.parse(line) as unknown)).toMatchObject([
      { time: "2026-01-01T00:00:00.007Z", msg: "plain", n: 1 },
      { time: "2026-01-01T00:00:00.017Z", msg: "with a list", part: "mesh", list: [{ n: 2 }] },
      { time: "2026-01-01T00:00:01.000Z", msg: "plain again", n: 3 },
    ]);
  } finally {
    vi.useRealTimers();
  }
});

test("flushes when many short lines fill the buffer", async () => {
  vi.useFakeTimers();
  try {
    const chunks: string[] = [];
    const sink = { write: (text: string) => void chunks.push(text) };
    const log = await createLog({ level: "info", format: "json", host: "h1" }, sink);
    for (let i = 0; i < 1000; i += 1) log.info({ path: "x".repeat(100) }, "request");
    expect(chunks.length).toBeGreaterThan(5);
    for (const chunk of chunks) expect(chunk.length).toBeLessThan(64 * 1024);
  } finally {
    vi.useRealTimers();
  }
});

test("redaction does not mutate the caller's objects", async () => {
  const { log, text } = await record();
  const fields = { password: "correct horse", inner: { token: "correct horse", list: [1] } };
  log.info(fields, "a");
  expect(text()).not.toContain("correct");
  expect(fields).toEqual({ password: "correct horse", inner: { token: "correct horse", list: [1] } });
});

test("flushes all lines on process exit", () => {
  const script = `
    import { createLog } from "#agent/telemetry/log/logger.ts";
    const log = await createLog({ level: "info", format: "json", host: "h1" });
    log.info({}, "last words");
    process.exit(0);`;
  const out = execFileSync(process.execPath, ["--input-type=module", "--eval", script], { encoding: "utf8" });
  expect(out).toContain("last words");
});

test("pretty format escapes terminal control characters", async () => {
  const { log, text } = await record({ format: "pretty" });
  log.error({ err: new Error("no\u001b[2J\rsuch host\u202e"), name: "\u009b31m" }, "refused");
  expect(text()).toContain("no\\u001b[2J\\u000dsuch host\\u202e");
  expect(text()).toContain("\\u009b31m");
  // oxlint-disable-next-line no-control-regex -- they are what must not be there
  expect(text()).not.toMatch(/[\u0000-\u0009\u000b-\u001f\u007f-\u009f\u202e]/);
});

test("a failed log write does not crash the process", () => {
  const code = `
    const { createLog } = await import(${JSON.stringify(new URL("../../../../../agent/telemetry/log/logger.ts", import.meta.url).href)});
    const log = await createLog({ level: "info", format: "json", host: "h1" });
    for (let i = 0; i < 30_000; i += 1) log.warn({ more: "x".repeat(100) }, "the disk is full");
    await new Promise((resolve) => setImmediate(resolve));
    process.stderr.write("goes on");
  `;
  const full = openSync("/dev/full", "w");
  try {
    const args = ["--input-type=module", "-e", code];
    const { stderr, status } = spawnSync(process.execPath, args, {
      stdio: ["ignore", full, "pipe"],
      encoding: "utf8",
    });
    expect([stderr, status]).toEqual(["goes on", 0]);
  } finally {
    closeSync(full);
  }
});
