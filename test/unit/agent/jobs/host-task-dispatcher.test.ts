import { afterEach, beforeEach, expect, test, vi } from "vitest";

import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import { HostTasks } from "#agent/jobs/host-task-dispatcher.ts";
import { jobCommand } from "#shared/jobs/job-spec.ts";
import { FakeWork } from "#test/support/fakes/fake-task-handler.ts";
import { LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { makeCluster, makeMember } from "#test/support/registry-log.ts";

const SELF = "12D3KooWLocal";
let registry: LocalRegistry;
let work: FakeWork;
let tasks: HostTasks;

beforeEach(async () => {
  registry = new LocalRegistry();
  work = new FakeWork();
  const cluster = makeCluster(makeMember(1, { peer: SELF }));
  await registry.submit(cluster, { by: "agent" });
  const deps = { registry, clock: new SystemClock(), log: new RecordingLog() };
  tasks = new HostTasks(deps, { self: SELF, handlers: [work] });
  tasks.start();
});
afterEach(() => tasks[Symbol.asyncDispose]());

function jobOf(things: readonly string[]) {
  const params = things.map((thing) => ({ peer: SELF, params: { thing, holds: true } }));
  const step = { do: "hosts", work: "make", timeout_ms: 60_000, tasks: params } as const;
  const ops = [{ name: "TEST", params: {}, steps: [step] }];
  return jobCommand({ ops }, { name: "a" });
}

async function submit(...things: readonly string[]): Promise<void> {
  const { result } = await registry.submit(jobOf(things), { by: "a" });
  expect(result.ok).toBe(true);
}

const named = (from: number, to: number) => Array.from({ length: to - from }, (_, i) => `thing ${from + i}`);
const statuses = () => [...registry.state.jobs.values()].map(({ status }) => status);

test("starts queued tasks as running tasks finish", async () => {
  await submit(...named(0, 20));
  await submit(...named(20, 40));
  await submit(...named(40, 41));
  await vi.waitFor(() => expect(work.held.size).toBe(32));
  // Release one task first, then the remaining tasks as they start.
  const [first] = work.held;
  first?.();
  await vi.waitFor(() => expect(work.resources.size).toBe(1));
  await vi.waitFor(() => {
    work.release();
    expect(statuses()).toEqual(["success", "success", "success"]);
  });
  expect(work.resources).toEqual(new Set(named(0, 41)));
});

test("starts and cancels tasks according to an installed snapshot", async () => {
  registry.applyAsSnapshot(jobOf(["a"]));
  await vi.waitFor(() => expect(work.held.size).toBe(1));
  registry.applyAsSnapshot({ type: "job.cancel", id: 1 });
  await vi.waitFor(() => expect(work.held.size).toBe(0));
  await vi.waitFor(() => expect(statuses()).toEqual(["canceled"]));
});
