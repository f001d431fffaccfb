import { spawnSync } from "node:child_process";
import { readFileSync } from "node:fs";

import { expect, test } from "vitest";

import { MUSTER, TestFleet } from "#test/support/fleet/agent-processes.ts";

// Tests that a defect in the minified bundle is reported with positions in the sources.

/** Node options that make a built-in function throw, which plants a defect in its caller. */
const withDefect = (script: string): string => `--import=data:text/javascript,${encodeURIComponent(script)}`;

/** Returns the source line of a stack trace's first frame in the agent. */
function blamedLine(stack: string): string | undefined {
  const [, file, line] = /[( ](agent\/[\w/-]+\.ts):(\d+):\d+/.exec(stack) ?? [];
  if (file === undefined) throw new Error(`no source position in: ${stack}`);
  return readFileSync(new URL(`../../../${file}`, import.meta.url), "utf8").split("\n")[Number(line) - 1];
}

test("the agent logs a defect with its source position", async () => {
  const env = {
    NODE_OPTIONS: withDefect('Object.defineProperty(Promise, "withResolvers", { value: null })'),
  };
  await using fleet = await TestFleet.create({ env });
  const agent = await fleet.add();
  await agent.launch();
  await agent.untilLogged('"level":"fatal"');
  expect(blamedLine(agent.output)).toContain("Promise.withResolvers");
});

test("a bundled program that crashes prints its source position, and no minified code", () => {
  const defect = withDefect('process.stdout.on = () => { throw new TypeError("planted") }');
  const { stderr, status } = spawnSync(process.execPath, [defect, MUSTER, "--help"], { encoding: "utf8" });
  expect([status, stderr.split("\n")[0]]).toEqual([1, "TypeError: planted"]);
  expect(blamedLine(stderr)).toContain('process.stdout.on("error"');
});
