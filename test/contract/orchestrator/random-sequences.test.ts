import { afterEach, beforeEach, expect, test } from "vitest";

import { Prng } from "#shared/lib/prng.ts";

import { OrchestratorFixture, type OrchestratorResponse } from "./orchestrator-fixture.ts";
import {
  expectInvariants,
  readState,
  allowedResultNames,
  pathOf,
  randomCall,
  READS,
  type Call,
} from "./random-calls.ts";

// Sends small batches of random HTTP calls and checks the invariants of docs/reference/api/orchestrator.md: one primary per
// replica set, a node in at most one set, no deleted zone with nodes, rejected calls change nothing and return a
// documented error, and a changed response has a new ETag.
//
// The commands themselves are tested in test/sim/registry/registry.test.ts. Runs are deterministic; SIM_SEED=k runs one seed.

const one = process.env["SIM_SEED"];
const seeds = one === undefined ? Array.from({ length: 12 }, (_, i) => i + 1) : [Number(one)];
const ROUNDS = 70;

let api: OrchestratorFixture;
beforeEach(async () => {
  api = await OrchestratorFixture.start();
});
afterEach(() => api.close());

const send = (call: Call): Promise<OrchestratorResponse> => api.call(call.method, pathOf(call), call.body);
const get = (path: string): Promise<OrchestratorResponse> => api.call("GET", path);

test.each(seeds)("invariants hold under random concurrent calls (SIM_SEED=%i)", async (seed) => {
  const prng = new Prng(seed);
  for (const name of ["zone 1", "zone 2"]) await send({ method: "POST", route: "zone", body: { name } });
  for (const n of [1, 2, 3]) {
    const body = { uuid: `uuid-${n}`, uri: `tnt${n}:3301`, zone_id: 1 };
    await send({ method: "POST", route: "registry/node", body });
  }
  let before = await readState(get);
  let done = 0;
  for (let round = 0; round < ROUNDS; round += 1) {
    const calls = Array.from({ length: 1 + prng.below(3) }, () => randomCall(prng, before));
    const responses = await Promise.all(calls.map(send));
    const after = await readState(get);
    const what = JSON.stringify(calls);
    for (const [i, { status, json }] of responses.entries()) {
      if (status === 200) done += 1;
      const call = calls[i] ?? throwMissingCall();
      expect(allowedResultNames(call), `${call.method} ${call.route}`).toContain(json.error.message);
    }
    expectInvariants(after);
    const refused = responses.every(({ status }) => status !== 200);
    for (const path of READS) {
      const [old, now] = [before[path], after[path]];
      if (refused) expect(now.text, `${what} was refused`).toBe(old.text);
      if (refused) expect(now.headers["etag"], `${what} was refused`).toBe(old.headers["etag"]);
      if (now.text !== old.text)
        expect(now.headers["etag"], `${path} after ${what}`).not.toBe(old.headers["etag"]);
    }
    const applied = responses.filter(({ status, json }) => status === 200 && json.data.version !== undefined);
    expect(after.version.json.data.version).toBe(before.version.json.data.version + applied.length);
    before = after;
  }
  expect(done).toBeGreaterThan(ROUNDS / 4);
});

function throwMissingCall(): never {
  throw new Error("an answer without a call");
}
