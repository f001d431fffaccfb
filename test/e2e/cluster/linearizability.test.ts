import { exec } from "node:child_process";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";

import { expect, test } from "vitest";

import { Clients } from "#test/faults/histories/recording-clients.ts";
import { saveHistory } from "#test/faults/histories/history-format.ts";
import { appendResult } from "#test/faults/histories/run-result.ts";
import { FaultInjector } from "#test/faults/histories/fault-injector.ts";
import { checkHistory } from "#test/faults/histories/check-history.ts";
import { TestFleet, type AgentProcess } from "#test/support/fleet/agent-processes.ts";
import { mentioned } from "#test/support/manual/doc-commands.ts";
import { ROOT } from "#test/tidy/repository-files.ts";

// Checks that the registry is linearizable under faults. Clients read and write through all agents while agents are
// killed, paused and resumed; the recorded history is then checked. `HISTORIES_SEED` changes the random choices. Timing
// is not reproducible, so a failing history is saved to a file.

const seed = Number(process.env["HISTORIES_SEED"] ?? 1);
const CLIENTS = 6;
/** Generous timeout: a scenario takes about 30 s on a busy machine, and no assertion depends on speed. */
const RUN_MS_MAX = 300_000;

async function run(
  scenario: string,
  size: number,
  faults: (trial: FaultInjector) => Promise<void>,
): Promise<void> {
  await using fleet = await TestFleet.create();
  const agents = await fleet.startCluster(size);
  const [first] = agents as [AgentProcess];
  const detected = (await first.get("/api/v1/registry/nodes/new")).json.data as { uuid: string }[];
  const nodes = detected.map(({ uuid }) => uuid) as [string, string, ...string[]];
  const clients = new Clients(agents, { scenario, seed, nodes });
  const trial = new FaultInjector(agents, clients, nodes);
  await clients.start(CLIENTS);
  const scenarioErrors: string[] = [];
  try {
    await trial.waitForWrites(40);
    await faults(trial);
    await trial.finish();
  } catch (error) {
    // The scenario did not complete. Check the history anyway, since it may explain why.
    scenarioErrors.push(String(error));
  }
  await clients.stop();
  const historyDir = await mkdtemp(join(tmpdir(), "muster-history-"));
  const path = join(historyDir, "history.jsonl");
  await saveHistory(path, clients.history);
  const { problems, result } = checkHistory(clients.history);
  await appendResult({ ...result, notes: `${size} agents; ${result.notes}` });
  if (problems.length + scenarioErrors.length > 0) {
    const failureLines = [
      ...problems,
      `judge it again: node test/faults/histories/check-history-cli.ts ${path}`,
      ...scenarioErrors,
    ];
    expect.fail(failureLines.join("\n"));
  }
  const again = mentioned("node test/faults/histories/check-history-cli.ts FILE", { FILE: path });
  const { stdout } = await promisify(exec)(again, { cwd: ROOT });
  expect(JSON.parse(stdout), "judged again, from its file").toEqual(result);
  await rm(historyDir, { recursive: true });
}

test(
  "three agents stay linearizable when leaders are killed, paused or isolated and a follower is paused",
  { timeout: RUN_MS_MAX },
  async () => {
    await run(
      "3 agents: leadership handed over; leader killed, deposed asleep, left alone; follower asleep; at times none is up",
      3,
      async (trial) => {
        await trial.handOver(10);
        await trial.kill(await trial.leader(), 30);
        await trial.waitForWrites(20);
        await trial.depose(await trial.leader(), 30);
        await trial.waitForWrites(20);
        await trial.stop([await trial.follower()], 30);
        await trial.waitForWrites(20);
        await trial.isolateLeaderAndCrash(await trial.leader(), 20);
        await trial.waitForWrites(20);
      },
    );
  },
);

test(
  "five agents stay linearizable when the leader and a follower are paused, then the leader is killed",
  { timeout: RUN_MS_MAX },
  async () => {
    await run("5 agents: leader and follower asleep; leader killed", 5, async (trial) => {
      await trial.stop([await trial.leader(), await trial.follower()], 30);
      await trial.waitForWrites(20);
      await trial.kill(await trial.leader(), 30);
      await trial.waitForWrites(20);
    });
  },
);
