import { expect, test } from "vitest";

import { Prng } from "#shared/lib/prng.ts";
import { SOFTWARE_VERSION } from "#shared/lib/version-constants.ts";
import type { Command, CommandOf } from "#shared/registry/command-catalog.ts";
import { invariantViolations } from "#shared/registry/invariants.ts";
import type { JobEnd } from "#shared/registry/records/job.ts";
import { applyEntry } from "#shared/registry/apply-entry.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { decodeState, encodeState } from "#shared/registry/snapshot-codec.ts";
import { makeCluster, makeMember, RegistryLog } from "#test/support/registry-log.ts";
import { selectSeeds } from "#test/sim/seeds.ts";

import { completionCommands, JobsOracle, zoneOf } from "./jobs-oracle.ts";

// Goal: under any sequence of submissions, cancellations, reports and host losses, each job ends once, waits only when
// necessary, and has the effects that its record shows.
// Method: runs the production reducers on random commands, checked by an oracle that reads only job records and by a
// second agent that restarts from snapshots. SIM_SEEDS=n runs n seeds, and SIM_SEED=k replays one.

const seeds = selectSeeds(300);

type Submit = CommandOf<"job.submit">;
type Step = Submit["ops"][number]["steps"][number];

function randomSubmit(prng: Prng, id: number): Submit {
  const peers = (): { peer: string; params: object }[] =>
    ["peer-1", "peer-2", "peer-3"].filter(() => prng.chance(0.5)).map((peer) => ({ peer, params: {} }));
  const waits = (): Step => {
    const tasks = peers();
    if (tasks.length > 0) return { do: "hosts", work: "make", timeout_ms: 1000, tasks } as Step;
    const name = `zone ${prng.below(4)}`;
    const field = { field: "name", in: [name], never: [`zone ${prng.below(4)}`] };
    const conditions = [{ topic: "zones", id: `${1 + prng.below(9)}`, is: field }];
    return { do: "until", timeout_ms: 1000, conditions };
  };
  const ops = Array.from({ length: 1 + prng.below(3) }, (_, op) => {
    const makes: Command[] = [{ type: "zone.create", name: zoneOf(id, op) }];
    // A step is atomic: if one command is rejected, none takes effect.
    if (prng.chance(0.2)) makes.push({ type: "zone.delete", id: 999 });
    const steps: Step[] = [{ do: "commands", commands: makes }];
    if (prng.chance(0.4)) steps.unshift(waits());
    return { name: "TEST", params: {}, steps };
  });
  const locks = ["a", "b", "c"]
    .filter(() => prng.chance(0.25))
    .map((object) => ({ object, shared: prng.chance(0.5) }));
  const ends: readonly JobEnd[] = ["success", "error", "canceled"];
  const statuses = ends.filter(() => prng.chance(0.4));
  return {
    type: "job.submit",
    by: "a",
    uid: null,
    ops,
    locks,
    priority: prng.below(3) - 1,
    depends: prng.chance(0.3) && id > 1 ? [{ job: 1 + prng.below(id - 1), statuses }] : [],
    dry_run: prng.chance(0.1),
  };
}

function randomCommand(prng: Prng, state: Readonly<RegistryState>): Command {
  const id = 1 + prng.below(Math.max(1, state.nextJobId - 1));
  const ends = completionCommands(state);
  return prng.pick<() => Command>([
    () => randomSubmit(prng, state.nextJobId),
    () => randomSubmit(prng, state.nextJobId),
    () => randomSubmit(prng, state.nextJobId),
    () => (ends.length === 0 ? { type: "job.advance" } : prng.pick(ends)),
    () => (ends.length === 0 ? { type: "job.advance" } : prng.pick(ends)),
    () => (ends.length === 0 ? { type: "job.advance" } : prng.pick(ends)),
    () => ({ type: "job.cancel", id }),
    () => ({
      type: "job.report",
      id,
      turn: prng.below(3),
      task: prng.below(3),
      outcome: { ok: false, error: null },
    }),
    () => ({ type: "job.report", id, turn: 1, task: 0, log: ["at it"] }),
    () => ({ type: "zone.create", name: `zone ${prng.below(4)}` }),
    () => ({ type: "job.advance" }),
    () => (prng.chance(0.1) ? { type: "member.remove", peer: "peer-3" } : { type: "job.advance" }),
  ])();
}

test.each(seeds)("each job ends once and respects locks and dependencies (SIM_SEED=%i)", (seed) => {
  const prng = new Prng(seed);
  const log = new RegistryLog();
  const oracle = new JobsOracle();
  const program = { software_version: SOFTWARE_VERSION };
  log.must(makeCluster(makeMember(1, program)));
  for (const n of [2, 3]) log.must({ type: "member.add", member: makeMember(n, program) });
  let other = decodeState(encodeState(log.state));

  const apply = (command: Command): void => {
    if (prng.chance(0.1)) other = decodeState(encodeState(other));
    const next = log.state.nextJobId;
    const applied = log.apply(command);
    const entry = log.entries.at(-1);
    if (entry === undefined) throw new Error("nothing was applied");
    expect(applyEntry(other, entry)).toEqual(applied);
    if (command.type === "job.submit") {
      expect(applied.result).toEqual({ ok: true, value: { id: next } });
      oracle.submitted(next, command);
    }
    expect(oracle.violations(log.state), JSON.stringify(command)).toEqual([]);
    expect(invariantViolations(log.state)).toEqual([]);
  };

  for (let step = 0; step < 150; step += 1) apply(randomCommand(prng, log.state));
  for (let round = 0; round < 1000; round += 1) {
    const [next] = completionCommands(log.state);
    if (next === undefined) break;
    apply(next);
  }
  const open = [...log.state.jobs.values()].filter(({ endedAt }) => endedAt === null);
  expect(open.map(({ id }) => id)).toEqual([]);
  expect(encodeState(other)).toBe(encodeState(log.state));
});
