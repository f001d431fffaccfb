import { expect, test } from "vitest";

import type { DesiredEngineState } from "#agent/databases/engines/engine-interface.ts";
import { Following } from "#agent/databases/engines/postgres/following.ts";

const PRIMARY = { uuid: "primary", address: "10.0.0.1:5432" };
const historyOf = (timeline: number) => ({ timeline, ancestors: [{ timeline: 2, endLsn: 100 }] });

/** Rejoins a standby whose WAL receiver is connected on `timeline`, to a primary on timeline 4. Returns the tasks. */
async function rejoinOn(timeline: number): Promise<string[]> {
  const common = { systemId: "1", endLsn: 200 };
  const guard = { wal: { history: historyOf(timeline), target: timeline } };
  const server = { ...common, version: "16.0", upstream: { address: PRIMARY.address, timeline } };
  const peer = { ...common, major: 16, isInRecovery: false, history: historyOf(4), oldestLsn: 0 };
  const tasks: string[] = [];
  const nothing = async (): Promise<void> => {};
  const following = new Following({
    replica: {
      poll: nothing,
      look: async () => ({ guard, server }),
      control: { inspectPeer: async () => peer, checkpointPeer: nothing },
    },
    configuration: { updateName: nothing, connectionStringTo: () => "" },
    data: { start: nothing, runTask: async ({ type }: { type: string }) => tasks.push(type) },
  } as never);
  const desired = { replicaSet: { master: PRIMARY, epoch: { term: 4 }, timeline: 4 } };
  await following.rejoin(desired as DesiredEngineState, PRIMARY);
  return tasks;
}

test("a diverged standby is rewound, although it is connected and still fetches its primary's history", async () => {
  expect([await rejoinOn(3), await rejoinOn(4)]).toEqual([["rewind"], []]);
});
