import { mkdtempSync, rmSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { expect, onTestFinished, test, vi } from "vitest";

import { IsolationTrial } from "#agent/host/supervision/unit-isolation-fallback.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";

function setUp() {
  const directory = mkdtempSync(join(tmpdir(), "muster-trial-"));
  onTestFinished(() => rmSync(directory, { recursive: true }));
  const clock = new FakeClock();
  const options = { marker: join(directory, "isolated"), endpoint: { path: join(directory, "socket") } };
  const create = (obstacle: string | null = null) =>
    new IsolationTrial({ clock }, { ...options, obstacle: async () => obstacle });
  const outcomeOf = (trial: IsolationTrial): Promise<boolean> => {
    let outcome: boolean | undefined;
    void trial.passes(new AbortController().signal).then((passed) => (outcome = passed));
    return vi.waitFor(async () => {
      await clock.advance(20_000);
      return outcome ?? expect.fail("still on trial");
    }, 30_000);
  };
  return { create, outcomeOf, socket: options.endpoint.path };
}

test("a command that fails in a systemd unit runs without isolation for one start", async () => {
  const trial = setUp().create();
  expect(await trial.obstacle()).toBeNull();
  trial.ended({ type: "code", code: 1 }, { wasIsolated: true });
  expect(await trial.obstacle()).toContain("exited with code 1");
  trial.ended({ type: "code", code: 1 }, { wasIsolated: false });
  expect(await trial.obstacle()).toBeNull();
});

test("isolation is not retried for a command that is unreachable in a systemd unit", async () => {
  const { create, outcomeOf } = setUp();
  const trial = create();
  expect(await outcomeOf(trial)).toBe(false);
  trial.ended({ type: "signal", signal: "SIGTERM" }, { wasIsolated: false });
  expect(await trial.obstacle()).toContain("could not connect");
});

test("a command that has run isolated never falls back, also after the agent restarts", async () => {
  const { create, outcomeOf, socket } = setUp();
  await using _server = createServer((connection) => connection.destroy()).listen(socket);
  expect(await outcomeOf(create())).toBe(true);
  const later = create("its configuration has changed");
  later.ended({ type: "code", code: 1 }, { wasIsolated: true });
  expect(await later.obstacle()).toBeNull();
});
