import { describe, expect, test } from "vitest";

import { beforeReleaseHandlers } from "#agent/instances/before-release-tasks.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { jobCommand, type StepSpec } from "#shared/jobs/job-spec.ts";
import { Prng } from "#shared/lib/prng.ts";
import { epochMs } from "#shared/lib/time.ts";
import { beforeReleaseSteps } from "#shared/manifest/before-release.ts";
import type { InstanceReport } from "#shared/model/instance-reports.ts";
import { COMMAND_RUNS_MAX } from "#shared/model/tasks.ts";
import { plansFor } from "#shared/planner/job-planner.ts";
import { recoverState } from "#shared/registry/build-recovered-state.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { changeOf } from "#shared/registry/level-6/instance-metadata.ts";
import { jobsBlockingRaise } from "#shared/registry/level-6/unfinished-jobs.ts";
import { hasOneOffStarted, runOwnerOf } from "#shared/registry/queries/instance-owners.ts";
import { awaitedStep } from "#shared/registry/queries/jobs.ts";
import { activeRuns } from "#shared/registry/queries/tasks.ts";
import { addRun } from "#shared/registry/reducers/run.ts";
import { checkRulesLevel } from "#shared/registry/rules-level-requirements.ts";
import { runStep } from "#shared/tasks/run-steps.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { clusterViewOf, makeHostView } from "#test/support/instances/instance-builders.ts";
import { raiseTo, withOlderHosts } from "#test/support/level-6-log.ts";
import { makeMember } from "#test/support/registry-log.ts";

// The real planner, reducers, run steps and host tasks take a `before_release` to its end, on the one host of a cluster.

const SELF = "peer-1";
const TIMEOUT_S = 30;
const OWNER = { kind: "release", workload: "group", id: "g", name: "api" };

class Release {
  readonly log = withOlderHosts(1);
  readonly clock = new FakeClock();
  isHostLost = false;
  /** How the command ends; null while it runs. */
  exitCode: number | null = null;
  readonly #id: number;
  #turn = 0;

  constructor(level: number, submitted = (steps: readonly StepSpec[]) => steps) {
    raiseTo(this.log, level);
    const definition = { kind: "process", command: ["/app"] };
    this.commit({ type: "image.add", name: "app", version: 1, definition } as Command);
    const context = { view: this.#view(), path: [], newUuid: () => crypto.randomUUID() };
    const workload = { image: "app", before_release: ["/app", "migrate"], timeout_s: TIMEOUT_S };
    const steps = submitted(beforeReleaseSteps(context, { kind: "group", id: "g", name: "api" }, workload));
    this.#id = this.log.state.nextJobId;
    this.commit(jobCommand({ ops: [{ name: "APPLY", params: {}, steps }] }, { name: "admin" }));
  }

  get job() {
    return this.log.state.jobs.get(this.#id) ?? expect.unreachable();
  }

  get instance() {
    return [...this.log.state.instances.values()][0];
  }

  get failure(): string {
    return AppError.of(this.job.ops[0]?.error ?? expect.unreachable()).message;
  }

  commit(command: Command): void {
    expect(checkRulesLevel(this.log.state, command, epochMs(0))).toBeNull();
    this.log.must(command);
  }

  async run(seconds: number): Promise<void> {
    for (let second = 0; second < seconds; second += 1) {
      this.#lead();
      this.#host();
      await this.clock.advance(1000);
    }
  }

  #report(): InstanceReport | null {
    const { instance, exitCode: code } = this;
    if (instance === undefined) return null;
    const common = { uuid: instance.uuid, memory: 64, vcpus: 0, why: "" };
    if (instance.wanted !== "up" || !hasOneOffStarted(instance)) return { ...common, state: "down" };
    if (code === null) return { ...common, state: "up" };
    return {
      ...common,
      state: "ended",
      end: { code, why: `exited with code ${code}`, at: 0, said: "the end" },
    };
  }

  #view() {
    const instances = [this.#report() ?? []].flat();
    return clusterViewOf(this.log, [makeHostView({ instances, registryImages: [{ kind: "process" }] })]);
  }

  #lead(): void {
    const [view, { state }] = [this.#view(), this.log];
    const plans = plansFor({ clusterView: view, at: epochMs(0), random: new Prng(0) });
    if (plans !== null) this.commit({ type: "job.plans", ...plans });
    const isLost = () => this.isHostLost;
    const context = { view, inReportMs: 0, isDown: isLost, isLost, mayPlace: true, newUuid: () => "" };
    for (const run of activeRuns(state)) {
      const command = runStep({ ...context, inStatusMs: this.clock.monotonicMs() }, run);
      if (command !== null) this.commit(command);
    }
    this.commit({ type: "job.advance" });
  }

  #host(): void {
    const { instance, job, log, clock } = this;
    if (instance?.deleting)
      this.commit({ type: "instance.deleted", uuid: instance.uuid, term: instance.term });
    else if (instance?.wanted === "up" && !hasOneOffStarted(instance))
      this.commit({
        type: "instance.change",
        uuid: instance.uuid,
        ...changeOf(instance, { one_off_started: true }),
      });
    const step = awaitedStep(job);
    if (step?.do !== "hosts" || job.turn === this.#turn) return;
    this.#turn = job.turn;
    const handlers = beforeReleaseHandlers({
      registry: log,
      membership: this.#view().membership as never,
      clock,
      self: SELF,
      proxyAddress: () => "",
      probe: async () => undefined,
      instances: { reportOf: () => this.#report(), lastOutputOf: async () => "so far" },
    });
    const report = { type: "job.report", id: job.id, turn: job.turn, task: 0 } as const;
    const appendLog = (line: string) => this.commit({ ...report, log: [line] });
    void handlers
      .find(({ name }) => name === step.work)
      ?.execute({
        job: job.id,
        params: step.tasks[0]?.params ?? {},
        signal: new AbortController().signal,
        appendLog,
      })
      .then(
        (result) => this.commit({ ...report, outcome: { ok: true, result } }),
        (error: AppError) => this.commit({ ...report, outcome: { ok: false, error: error.toRefusal() } }),
      );
  }
}

async function running(...args: ConstructorParameters<typeof Release>): Promise<Release> {
  const release = new Release(...args);
  await release.run(4);
  const instance = release.instance ?? expect.unreachable();
  expect([runOwnerOf(instance), hasOneOffStarted(instance)]).toEqual([OWNER, true]);
  return release;
}

describe.each([6, 7])("at level %i, a before_release", (level) => {
  const runsOf = ({ log }: Release) => [...log.state.runs.values()].map(({ status }) => status);
  const recorded = (status: string) => (level === 7 ? [status] : []);

  test("that succeeds leaves its output in the job's log, and no instance", async () => {
    const release = await running(level);
    expect(runsOf(release)).toEqual(recorded("running"));
    release.exitCode = 0;
    await release.run(4);
    expect([release.job.status, release.job.log.at(-1)?.text, release.instance]).toEqual([
      "success",
      "the end",
      undefined,
    ]);
    expect(runsOf(release)).toEqual(recorded("succeeded"));
  });

  test("that fails gives its job the exit code and the output", async () => {
    const release = await running(level);
    release.exitCode = 3;
    await release.run(4);
    expect(release.failure).toMatch(
      /^cannot release api: its before_release failed: exited with code 3\n.*\nthe end$/,
    );
    expect([runsOf(release), release.instance]).toEqual([recorded("failed"), undefined]);
  });

  test("is stopped at its time limit", async () => {
    const release = await running(level);
    await release.run(TIMEOUT_S - 6);
    expect(release.job.status).toBe("running");
    await release.run(10);
    expect(release.failure).toMatch(/did not finish within 30 s\n.*\nso far$/);
    expect(release.instance).toBeUndefined();
  });

  test("ends with its canceled job", async () => {
    const release = await running(level);
    const { id, turn } = release.job;
    release.commit({ type: "job.cancel", id });
    release.commit({ type: "job.report", id, turn, task: 0, outcome: { ok: false, error: null } });
    await release.run(2);
    expect([release.job.status, release.instance, activeRuns(release.log.state)]).toEqual([
      "canceled",
      undefined,
      [],
    ]);
  });

  test("is planned from the order of 0.6.0, which names its owner only in the metadata", async () => {
    await running(level, (steps) =>
      steps.map((step) => {
        if (step.do !== "plan") return step;
        const { owner: _owner, ...order } = step.order as { owner: unknown };
        return { ...step, order };
      }),
    );
  });

  test("is ended by a recovery", async () => {
    const release = await running(level);
    const state = recoverState(release.log.state, {
      member: makeMember(1),
      uid: 1,
      at: epochMs(1),
      incarnation: 2,
    });
    expect([...state.instances.values()]).toMatchObject([{ wanted: "down", deleting: true }]);
    expect(activeRuns(state)).toEqual([]);
    // At level 7, the job fails as soon as its host task sees the ended run.
    expect(state.jobs.get(release.job.id)?.status).toBe(level === 6 ? "error" : "running");
  });
});

test("the raise to level 7 waits for a before_release, from its order to its end", async () => {
  const release = new Release(6);
  const { state } = release.log;
  expect(jobsBlockingRaise(state)).toEqual([release.job.id]);
  await release.run(4);
  expect(jobsBlockingRaise(state)).toEqual([release.job.id]);
  release.exitCode = 0;
  await release.run(4);
  expect(jobsBlockingRaise(state)).toEqual([]);
});

test("a run whose host is lost fails, and is not placed again", async () => {
  const release = await running(7);
  release.isHostLost = true;
  await release.run(4);
  expect(release.failure).toContain("was lost during the run");
  expect(release.instance).toBeUndefined();
});

test("stopping the run fails the job", async () => {
  const release = await running(7);
  release.commit({ type: "run.stop", id: 1 });
  await release.run(4);
  expect([release.failure, release.instance]).toEqual([
    expect.stringContaining("stopped by agent"),
    undefined,
  ]);
});

test("an ended run is kept until its job has read it", async () => {
  const { log, instance } = await running(7);
  log.must({ type: "run.end", id: 1, instance: instance?.uuid ?? "", exit_code: 0, reason: "" });
  const command = {
    owner: { kind: "group", id: "h", name: "h" },
    by: "ann",
    dueAt: epochMs(0),
    status: "stopped",
  } as const;
  for (let n = 0; n <= COMMAND_RUNS_MAX; n += 1) addRun(log.state, command);
  expect([log.state.runs.has(1), log.state.runs.has(2)]).toEqual([true, false]);
});
