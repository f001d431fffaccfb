import { readFileSync } from "node:fs";

import { afterEach, expect, test } from "vitest";

import { Prng } from "#shared/lib/prng.ts";
import type { OrchestratorResponse } from "#test/contract/orchestrator/orchestrator-fixture.ts";
import {
  expectInvariants,
  readState,
  allowedResultNames,
  pathOf,
  randomCall,
  READS,
  type Call,
  type ObservedState,
} from "#test/contract/orchestrator/random-calls.ts";
import {
  STEPS,
  runWalkthrough,
  type SendRequest,
} from "#test/contract/orchestrator/reference-walkthrough.ts";
import { RegistryCluster } from "#test/unit/agent/cluster/registry/registry-cluster-fixture.ts";

import { AgentServer } from "./agent-server.ts";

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
const TEST_TIMEOUT_MS = 120_000;
const AGENTS = 3;

/** Errors allowed during a partition. After `outcome_unknown`, the call may or may not have been applied. */
const UNKNOWN = "outcome_unknown";
const PARTITION_ERRORS = [UNKNOWN, "quorum_lost", "overloaded"];

const closing: (() => Promise<void>)[] = [];
afterEach(async () => {
  for (const close of closing.splice(0).toReversed()) await close();
});

async function sendRequest(
  agent: AgentServer,
  { method, path, body }: { method: Call["method"]; path: string; body?: unknown },
) {
  const { statusCode, payload, headers } = await agent.call(method, path, {}, body as object | undefined);
  return {
    status: statusCode,
    text: payload,
    json: JSON.parse(payload) as unknown,
    headers,
  } as OrchestratorResponse;
}

const readAgentState = (agent: AgentServer): Promise<ObservedState> =>
  readState((path) => sendRequest(agent, { method: "GET", path }));

/** Forms a cluster of three agents. */
async function formCluster(): Promise<{
  readonly replicas: RegistryCluster;
  readonly agents: readonly AgentServer[];
}> {
  const replicas = await RegistryCluster.form(AGENTS);
  const agents = replicas.hosts.map((host) => new AgentServer(replicas, host));
  closing.push(...agents.map((agent) => () => agent.close()));
  return { replicas, agents };
}

/** Compares the configuration versions returned to clients with the stored versions. */
class VersionChecker {
  readonly #frozen = new Map<number, string>();

  /** Asserts that the calls between two state reads got unique version numbers with no gaps. */
  checkNumbering(
    [before, after]: readonly [ObservedState, ObservedState],
    calls: readonly Call[],
    responses: readonly OrchestratorResponse[],
  ): void {
    const [from, to] = [before, after].map((seen) => Number(seen.version.json.data.version)) as [
      number,
      number,
    ];
    const isApplying = ({ route }: Call): boolean => route.startsWith("version");
    const succeeded = responses.filter(({ status }, i) => status === 200 && isApplying(calls[i] as Call));
    const numbers = succeeded.map(({ json }) => Number(json.data.version)).toSorted((a, b) => a - b);
    const open = responses.filter(
      ({ json }, i) => json.error.message === UNKNOWN && isApplying(calls[i] as Call),
    );
    const possible = Array.from({ length: to - from }, (_, i) => from + 1 + i);
    expect(possible.length, "no number is left out").toBeLessThanOrEqual(numbers.length + open.length);
    expect(new Set(numbers).size, "no number is given twice").toBe(numbers.length);
    expect(possible).toEqual(expect.arrayContaining(numbers));
  }

  /** Asserts that every agent returns each retained version exactly as it was first read. */
  async checkUnchanged(agents: readonly AgentServer[], newest: number): Promise<void> {
    for (let version = Math.max(1, newest - 3); version <= newest; version += 1) {
      for (const agent of agents) {
        const { text } = await sendRequest(agent, { method: "GET", path: `/api/v1/version/${version}` });
        expect(text, `version ${version}`).toBe(this.#frozen.get(version) ?? text);
        this.#frozen.set(version, text);
      }
    }
  }
}

test.each(seeds)(
  "invariants hold with concurrent clients on three agents (SIM_SEED=%i)",
  { timeout: TEST_TIMEOUT_MS },
  async (seed) => {
    const prng = new Prng(seed);
    const { replicas, agents } = await formCluster();
    const send = (call: Call): Promise<OrchestratorResponse> =>
      sendRequest(prng.pick(agents), { method: call.method, path: pathOf(call), body: call.body });
    for (const name of ["zone 1", "zone 2"]) await send({ method: "POST", route: "zone", body: { name } });
    for (const n of [1, 2, 3]) {
      const body = { uuid: `uuid-${n}`, uri: `tnt${n}:3301`, zone_id: 1 };
      await send({ method: "POST", route: "registry/node", body });
    }
    await replicas.settled();
    const versions = new VersionChecker();
    let before = await readAgentState(prng.pick(agents));
    let done = 0;
    for (let round = 0; round < ROUNDS; round += 1) {
      const calls = Array.from({ length: 1 + prng.below(5) }, () => randomCall(prng, before));
      const isCut = prng.chance(0.15);
      const peers = replicas.hosts.map(({ peer }) => peer);
      const isolatedPeer = prng.pick(peers);
      const pendingResponses = Promise.all(calls.map(send));
      if (isCut)
        replicas.mesh.cut(
          [isolatedPeer],
          peers.filter((peer) => peer !== isolatedPeer),
        );
      const responses = await pendingResponses;
      replicas.mesh.heal();
      await replicas.settled();

      const what = JSON.stringify(calls);
      for (const [i, { json }] of responses.entries()) {
        const names = [...allowedResultNames(calls[i] as Call), ...(isCut ? PARTITION_ERRORS : [])];
        expect(names, what).toContain(json.error.message);
      }
      const seen = await Promise.all(agents.map(readAgentState));
      const [after] = seen as [ObservedState];
      expectInvariants(after);
      for (const path of READS)
        expect(
          new Set(seen.map((of) => of[path].text)).size,
          `${path} is the same everywhere after ${what}`,
        ).toBe(1);
      const names = responses.map(({ json }) => json.error.message as string);
      if (!names.some((name) => name === "ok" || name === UNKNOWN)) {
        for (const path of READS) expect(after[path].text, `${what} was refused`).toBe(before[path].text);
      }
      versions.checkNumbering([before, after], calls, responses);
      await versions.checkUnchanged(agents, Number(after.version.json.data.version));
      done += names.filter((name) => name === "ok").length;
      before = after;
    }
    expect(done).toBeGreaterThan(ROUNDS / 2);
  },
);

test(
  "every documented call and error works across three agents in turn",
  { timeout: TEST_TIMEOUT_MS },
  async () => {
    const { replicas, agents } = await formCluster();
    await replicas.settled();
    for (const { membership } of agents)
      for (const { peer } of replicas.hosts) membership.setLiveness(peer, "alive");
    const asks = agents.map(
      (agent): SendRequest =>
        (method, path, body) =>
          sendRequest(agent, { method, path, body }),
    );
    await runWalkthrough(asks, ["uuid-1", "uuid-2", "uuid-3"]);
  },
);

test("the walkthrough covers every call and error in docs/reference/api/orchestrator.md", () => {
  const page = readFileSync(new URL("../../../docs/reference/api/orchestrator.md", import.meta.url), "utf8");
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
