import { mkdir, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { expect, test } from "vitest";

import { Prng } from "#shared/lib/prng.ts";
import { appendResult } from "#test/faults/histories/run-result.ts";

import { NetnsHarness } from "./harness.ts";
import { checkConsistency } from "./consistency-check.ts";
import { cleanUpOnExit, removeOrphans } from "./cleanup.ts";
import { netnsSkipReason } from "./requirements.ts";

const reason = netnsSkipReason();
if (reason === null) {
  removeOrphans();
  cleanUpOnExit();
} else {
  console.warn(`no host can be built of network namespaces here, so nothing is tested: ${reason}`);
}

const short = process.env["MUSTER_NETNS"] === "short";

/**
 * Defines a fault test on real processes and a real network. The body starts a load, injects and heals faults, and may
 * return notes for the report. Every agent must then hold every acknowledged write exactly once.
 *
 * @param set `long` tests run only with `npm run test:netns`.
 */
export function scenario(
  name: string,
  set: "short" | "long",
  body: (harness: NetnsHarness) => Promise<string | void>,
): void {
  test(name, async (context) => {
    if (reason !== null) context.skip(reason);
    if (short && set === "long") context.skip("not in the short set");
    const seed = Number(process.env["MUSTER_SEED"] ?? Math.floor(Math.random() * 2 ** 32));
    await using harness = await NetnsHarness.create(new Prng(seed));
    try {
      const notes = await body(harness);
      await verifyAndReport({ name, seed, notes: notes ?? "" }, harness);
    } catch (error) {
      const logs = await saveLogs(name, harness);
      throw new Error(`${String(error)}\nMUSTER_SEED=${seed}; what the agents said: ${logs}`, {
        cause: error,
      });
    }
  });
}

async function verifyAndReport(
  { name, seed, notes }: { readonly name: string; readonly seed: number; readonly notes: string },
  { load, agents }: NetnsHarness,
): Promise<void> {
  if (load === null) throw new Error("a scenario without load proves nothing");
  await load.stop();
  const verdict = await checkConsistency(load, agents);
  await appendResult({
    scenario: `netns: ${name}`,
    seed,
    acknowledged: load.acknowledged.length,
    refused: load.refused.length,
    unknown: load.unknown.length,
    lost: verdict.lost.length,
    doubled: verdict.doubled.length,
    unavailable_ms: Math.round(load.unavailableMs),
    notes: `${agents.length} agents; ${load.linearizableReads.succeeded} linearizable reads${notes === "" ? "" : `; ${notes}`}`,
  });
  expect({ ...verdict, surprises: load.surprises }).toEqual({
    lost: [],
    doubled: [],
    untrue: [],
    different: [],
    surprises: [],
  });
}

async function saveLogs(name: string, { agents }: NetnsHarness): Promise<string> {
  const directory = join(
    tmpdir(),
    `muster-netns-failed-${name.replaceAll(/[^a-z0-9]+/gi, "-").slice(0, 60)}`,
  );
  await mkdir(directory, { recursive: true });
  for (const agent of agents) await writeFile(join(directory, `${agent.name}.log`), agent.output);
  return directory;
}
