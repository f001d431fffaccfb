import { mkdtemp, readFile, rm, stat, truncate, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { expect, test } from "vitest";

import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import { OUTPUT_BYTES_MAX } from "#agent/lib/child-environment.ts";
import { readOutputTail, rotateOutput } from "#agent/host/supervision/output-log.ts";
import { start } from "#agent/host/supervision/start-or-adopt-process.ts";

async function tempDirectory(): Promise<AsyncDisposable & { readonly path: string }> {
  const path = await mkdtemp(join(tmpdir(), "muster-output-"));
  return { path, [Symbol.asyncDispose]: () => rm(path, { recursive: true }) };
}

test("rotates oversized output and keeps only its tail up to the limit", async () => {
  await using own = await tempDirectory();
  const path = join(own.path, "output.log");
  await writeFile(path, "0123456789");
  await rotateOutput(own.path, 10);
  expect(await readFile(path, "utf8")).toBe("0123456789");
  await rotateOutput(own.path, 4);
  expect([await readFile(path, "utf8"), await readFile(`${path}.1`, "utf8")]).toEqual(["", "6789"]);
});

test("the tail of the output has no cut line, unless that is all of it", async () => {
  await using own = await tempDirectory();
  const long = `>>> requirepass ${"x".repeat(OUTPUT_BYTES_MAX.lastWords)}\n`;
  await writeFile(join(own.path, "output.log"), `${long}Bad directive\n`);
  expect(await readOutputTail(own.path)).toBe("Bad directive\n");
  await writeFile(join(own.path, "output.log"), long);
  expect(await readOutputTail(own.path)).toHaveLength(OUTPUT_BYTES_MAX.lastWords);
});

test("bounds the output of a short-lived process when it starts", async () => {
  await using own = await tempDirectory();
  const path = join(own.path, "output.log");
  await writeFile(path, "");
  await truncate(path, 3 * OUTPUT_BYTES_MAX.hosted);
  const deps = { clock: new SystemClock(), privileged: null };
  const command = ["sh", "-c", "echo anew; sleep 0.1"] as const;
  const running = await start({ command, workDir: own.path }, deps, {
    signal: new AbortController().signal,
  });
  await running.ended;
  expect((await stat(path)).size).toBe("anew\n".length);
  expect((await stat(`${path}.1`)).size).toBe(OUTPUT_BYTES_MAX.hosted);
});
