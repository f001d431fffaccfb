import { mkdtemp, readdir, rm, stat } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { expect, test } from "vitest";

import { RegistryNode } from "#agent/cluster/registry/registry-node.ts";
import { openStores } from "#agent/cluster/store/open-stores.ts";
import { RaftCore } from "#shared/cluster/consensus/raft-core.ts";
import { IDEMPOTENCY_KEYS_MAX, SESSION_WINDOW_MAX } from "#shared/registry/limits.ts";
import { LOG_TAIL_ENTRIES, SNAPSHOT_ENTRIES } from "#shared/lib/limits.ts";
import { Prng } from "#shared/lib/prng.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { encodeState } from "#shared/registry/snapshot-codec.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { FakeMesh } from "#test/support/fakes/fake-mesh.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { makeCluster, makeMember } from "#test/support/registry-log.ts";

// Verifies that registry state and storage stay bounded over a day of writes on one agent with a real disk. The day
// elapses in log time, which expires idempotency keys. `BOUNDS_COMMANDS=2000000` simulates 23 writes per second.

const COMMANDS = Number(process.env["BOUNDS_COMMANDS"] ?? 40_000);
const BATCH_SIZE = 1000;
const DAY_MS = 24 * 60 * 60 * 1000;
/** Number of members added and removed during the test. Each removal leaves a permanent tombstone. */
const TRANSIENT_MEMBERS = 20;

/**
 * Returns the expected maximum log length: the tail retained after a snapshot, plus the next snapshot's threshold (a
 * fixed entry count, or a quarter of the last snapshot's size if larger). Allows for one more batch and for entries
 * appended while a snapshot is being written.
 */
function entriesMax(stateChars: number, entryChars: number): number {
  return (
    LOG_TAIL_ENTRIES +
    Math.max(SNAPSHOT_ENTRIES, stateChars / 4 / entryChars) +
    BATCH_SIZE +
    2 * TRANSIENT_MEMBERS
  );
}
/** Size limit of the store directory. Until compaction, LevelDB can hold several times the live data. */
const DIRECTORY_BYTES_MAX = 48 * 1024 * 1024;
/** Size limit of the encoded registry state with a full idempotency key table. */
const STATE_CHARS_MAX = 4 * 1024 * 1024;

async function directoryBytes(dir: string): Promise<number> {
  const sizes = (await readdir(dir)).map(
    async (name) => (await stat(join(dir, name)).catch(() => null))?.size,
  );
  return (await Promise.all(sizes)).reduce<number>((sum, size) => sum + (size ?? 0), 0);
}

test("state, log and disk usage stay bounded over a day of writes", { timeout: 900_000 }, async () => {
  const root = await mkdtemp(join(tmpdir(), "muster-bounds-"));
  await using stack = new AsyncDisposableStack();
  stack.defer(() => rm(root, { recursive: true, force: true }));
  const dir = join(root, "store");
  const log = new RecordingLog();
  const clock = new FakeClock();
  const stores = stack.use(await openStores(dir, { log }));
  const options = { electionTicks: 20, heartbeatTicks: 2 };
  const replica = new RegistryNode(
    {
      transport: new FakeMesh({ clock }).join("peer-1"),
      stores,
      clock,
      log,
      random: () => 0.5,
      createCore: (core, start) => new RaftCore(core, start),
      membership: { isAlive: () => true, view: () => ({ clockOffsetMs: null }) },
      session: (await stores.identity.host()).starts,
    },
    options,
  );
  stack.defer(() => replica.stop());
  await replica.create({ clusterId: "c1", incarnation: 1, uid: 1, contacts: [] });
  const submit = (command: Command, key?: string) =>
    replica.submit(command, { by: "admin", ...(key === undefined ? {} : { key }) });
  expect((await submit(makeCluster(makeMember(1)))).result.ok).toBe(true);
  expect((await submit({ type: "zone.create", name: "stays" })).result.ok).toBe(true);

  const random = new Prng(1);
  const peak = { entries: 0, directory: 0, state: 0, results: 0, keys: 0 };
  let guests = 0;
  for (let done = 0; done < COMMANDS; done += BATCH_SIZE) {
    const batch = Array.from({ length: BATCH_SIZE }, (_, i) =>
      submit(
        { type: "zone.rename", id: 1, name: `name ${done + i}` },
        random.chance(0.3) ? `key ${done + i}` : undefined,
      ),
    );
    await Promise.all(batch);
    clock.jumpWall(DAY_MS / (COMMANDS / BATCH_SIZE));
    while (guests < (TRANSIENT_MEMBERS * (done + BATCH_SIZE)) / COMMANDS) {
      const peer = `guest-${(guests += 1)}`;
      await submit({ type: "member.add", member: makeMember(100 + guests, { peer }) });
      await submit({ type: "member.remove", peer });
    }
    const { state } = replica;
    const results = [...state.sessions.values()].reduce((sum, session) => sum + session.results.size, 0);
    peak.results = Math.max(peak.results, results);
    peak.keys = Math.max(peak.keys, state.keys.size);
    peak.directory = Math.max(peak.directory, await directoryBytes(dir));
    if (done % (10 * BATCH_SIZE) !== 0) continue;
    peak.state = Math.max(peak.state, encodeState(state).length);
    await expect
      .poll(
        async () => {
          await clock.advance(200); // An idle iteration starts any snapshot that has become due.
          const { entries } = await stores.log.load();
          const chars = entries.reduce((sum, { data }) => sum + data.length, 0) / entries.length;
          peak.entries = Math.max(peak.entries, entries.length);
          return entries.length - entriesMax(peak.state, chars);
        },
        { timeout: 60_000 },
      )
      .toBeLessThanOrEqual(0);
  }

  const { state } = replica;
  expect(state.zones.get(1)?.name).toBe(`name ${COMMANDS - 1}`);
  expect(peak.entries).toBeGreaterThan(SNAPSHOT_ENTRIES); // Proves that entries were stored before being compacted.
  expect(peak.directory).toBeLessThanOrEqual(DIRECTORY_BYTES_MAX);
  expect(peak.state).toBeLessThanOrEqual(STATE_CHARS_MAX);
  expect(peak.results).toBeLessThanOrEqual(SESSION_WINDOW_MAX);
  expect(peak.keys).toBeGreaterThan(0);
  expect(peak.keys).toBeLessThanOrEqual(IDEMPOTENCY_KEYS_MAX);
  expect(state.versions.size).toBeLessThanOrEqual(4);
  expect(state.sessions.size).toBe(1);
  expect(state.members.size).toBe(1);
  expect(state.tombstones.size).toBe(TRANSIENT_MEMBERS);
  expect(log.matching("took a snapshot").length).toBeGreaterThan(COMMANDS / SNAPSHOT_ENTRIES / 4);
});
