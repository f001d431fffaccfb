import { readFileSync } from "node:fs";

import { afterEach, expect, test } from "vitest";

import { Prng } from "#shared/lib/prng.ts";
import type { Said } from "#test/contract/orchestrator/orchestrator.ts";
import {
  keepsTheRules,
  look,
  namesFor,
  pathOf,
  randomCall,
  READS,
  type Call,
  type Seen,
} from "#test/contract/orchestrator/random-calls.ts";
import { STEPS, walk, type Ask } from "#test/contract/orchestrator/reference.ts";
import { Replicas } from "#test/unit/agent/registry/replicas.ts";

import { Served } from "./served.ts";

// Checks the orchestrator API's invariants under concurrent clients and partitions: one primary per replica set, a node
// in at most one set, no deleted zone with nodes, gapless and immutable versions, no effect from rejected calls, and
// identical responses from all agents afterwards.
//
// Servers and registry nodes are real; network, disks and time are simulated. Runs are deterministic; SIM_SEED=k runs
// one seed.

const one = process.env["SIM_SEED"];
const seeds = one === undefined ? [1, 2, 3, 4, 5, 6] : [Number(one)];
const ROUNDS = 30;
/** Long enough for a heavily loaded test machine. */
const LONG = 120_000;
const AGENTS = 3;

/** Errors allowed during a partition. After `outcome_unknown`, the call may or may not have been applied. */
const UNKNOWN = "outcome_unknown";
const CUT_OFF = [UNKNOWN, "quorum_lost", "overloaded"];

const closing: (() => Promise<void>)[] = [];
afterEach(async () => {
  for (const close of closing.splice(0).toReversed()) await close();
});

async function ask(
  agent: Served,
  { method, path, body }: { method: Call["method"]; path: string; body?: unknown },
) {
  const { statusCode, payload, headers } = await agent.call(method, path, {}, body as object | undefined);
  return { status: statusCode, text: payload, json: JSON.parse(payload) as unknown, headers } as Said;
}

const lookAt = (agent: Served): Promise<Seen> => look((path) => ask(agent, { method: "GET", path }));

/** Forms a cluster of three agents at rules level 2. */
async function form(): Promise<{ readonly replicas: Replicas; readonly agents: readonly Served[] }> {
  const replicas = await Replicas.form(AGENTS);
  const [first] = replicas.hosts;
  if (first === undefined) throw new Error("there is no host");
  for (const { peer } of replicas.hosts)
    await replicas.write(first, { type: "member.update", peer, software_version: "0.2.0" });
  await replicas.clock.until(() => first.replica.state.level === 2, 60_000);
  const agents = replicas.hosts.map((host) => new Served(replicas, host));
  closing.push(...agents.map((agent) => () => agent.cutOff()));
  return { replicas, agents };
}

/** Compares the configuration versions returned to clients with the stored versions. */
class Versions {
  readonly #frozen = new Map<number, string>();

  /** Asserts that the calls between two state reads got unique version numbers with no gaps. */
  judge([before, after]: readonly [Seen, Seen], calls: readonly Call[], answers: readonly Said[]): void {
    const [from, to] = [before, after].map((seen) => Number(seen.version.json.data.version)) as [
      number,
      number,
    ];
    const isApplying = ({ route }: Call): boolean => route.startsWith("version");
    const told = answers.filter(({ status }, i) => status === 200 && isApplying(calls[i] as Call));
    const numbers = told.map(({ json }) => Number(json.data.version)).toSorted((a, b) => a - b);
    const open = answers.filter(
      ({ json }, i) => json.error.message === UNKNOWN && isApplying(calls[i] as Call),
    );
    const possible = Array.from({ length: to - from }, (_, i) => from + 1 + i);
    expect(possible.length, "no number is left out").toBeLessThanOrEqual(numbers.length + open.length);
    expect(new Set(numbers).size, "no number is given twice").toBe(numbers.length);
    expect(possible).toEqual(expect.arrayContaining(numbers));
  }

  /** Asserts that every agent returns each retained version exactly as it was first read. */
  async compare(agents: readonly Served[], newest: number): Promise<void> {
    for (let version = Math.max(1, newest - 3); version <= newest; version += 1) {
      for (const agent of agents) {
        const { text } = await ask(agent, { method: "GET", path: `/api/v1/version/${version}` });
        expect(text, `version ${version}`).toBe(this.#frozen.get(version) ?? text);
        this.#frozen.set(version, text);
      }
    }
  }
}

test.each(seeds)(
  "invariants hold with concurrent clients on three agents (SIM_SEED=%i)",
  { timeout: LONG },
  async (seed) => {
    const prng = new Prng(seed);
    const { replicas, agents } = await form();
    const send = (call: Call): Promise<Said> =>
      ask(prng.pick(agents), { method: call.method, path: pathOf(call), body: call.body });
    for (const name of ["zone 1", "zone 2"]) await send({ method: "POST", route: "zone", body: { name } });
    for (const n of [1, 2, 3]) {
      const body = { uuid: `uuid-${n}`, uri: `tnt${n}:3301`, zone_id: 1 };
      await send({ method: "POST", route: "registry/node", body });
    }
    await replicas.settled();
    const versions = new Versions();
    let before = await lookAt(prng.pick(agents));
    let done = 0;
    for (let round = 0; round < ROUNDS; round += 1) {
      const calls = Array.from({ length: 1 + prng.below(5) }, () => randomCall(prng, before));
      const isCut = prng.chance(0.15);
      const peers = replicas.hosts.map(({ peer }) => peer);
      const lonely = prng.pick(peers);
      const answering = Promise.all(calls.map(send));
      if (isCut)
        replicas.mesh.cut(
          [lonely],
          peers.filter((peer) => peer !== lonely),
        );
      const answers = await answering;
      replicas.mesh.heal();
      await replicas.settled();

      const what = JSON.stringify(calls);
      for (const [i, { json }] of answers.entries()) {
        const names = [...namesFor(calls[i] as Call), ...(isCut ? CUT_OFF : [])];
        expect(names, what).toContain(json.error.message);
      }
      const seen = await Promise.all(agents.map(lookAt));
      const [after] = seen as [Seen];
      keepsTheRules(after);
      for (const path of READS)
        expect(
          new Set(seen.map((of) => of[path].text)).size,
          `${path} is the same everywhere after ${what}`,
        ).toBe(1);
      const names = answers.map(({ json }) => json.error.message as string);
      if (!names.some((name) => name === "ok" || name === UNKNOWN)) {
        for (const path of READS) expect(after[path].text, `${what} was refused`).toBe(before[path].text);
      }
      versions.judge([before, after], calls, answers);
      await versions.compare(agents, Number(after.version.json.data.version));
      done += names.filter((name) => name === "ok").length;
      before = after;
    }
    expect(done).toBeGreaterThan(ROUNDS / 2);
  },
);

test("every documented call and error works across three agents in turn", { timeout: LONG }, async () => {
  const { replicas, agents } = await form();
  await replicas.settled();
  for (const { membership } of agents) for (const { peer } of replicas.hosts) membership.find(peer, "alive");
  const asks = agents.map(
    (agent): Ask =>
      (method, path, body) =>
        ask(agent, { method, path, body }),
  );
  await walk(asks, ["uuid-1", "uuid-2", "uuid-3"]);
});

test("the walkthrough covers every call and error in docs/api/orchestrator.md", () => {
  const page = readFileSync(new URL("../../../docs/api/orchestrator.md", import.meta.url), "utf8");
  const rows = [...page.matchAll(/^\| `([A-Z]+) ([^`]+)` \|([^|\n]*)\|[^|\n]*\|$/gm)];
  const promised = rows.flatMap(([, method, path, errors = ""]) => {
    const names = errors.includes("cannot occur")
      ? []
      : [...errors.matchAll(/`(\w+)`/g)].map(([, name]) => name);
    return ["ok", ...names].map((name) => `${method} ${path}: ${name}`);
  });
  const tried = STEPS.map(({ call, gives = "ok" }) => `${call}: ${gives}`);
  expect(promised.length).toBeGreaterThan(50);
  expect(promised.filter((one) => !tried.includes(one))).toEqual([]);
});
