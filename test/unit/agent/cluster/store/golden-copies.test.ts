import { mkdtemp, readFile, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterAll, beforeAll, describe, expect, test } from "vitest";

import { unpackBackup } from "#agent/cluster/backup/serialization.ts";
import { initialStateOf } from "#agent/cluster/registry/initial-state.ts";
import { readStoredCopy } from "#agent/cluster/registry/read-stored-registry.ts";
import { openStores } from "#agent/cluster/store/open-stores.ts";
import { applyEntry } from "#shared/registry/apply-entry.ts";
import { invariantViolations } from "#shared/registry/invariants.ts";
import { atSupportedLevel } from "#shared/registry/raise-copy.ts";
import { PREVIOUS_LEVEL, SUPPORTED_LEVEL, versionOfLevel } from "#shared/registry/rules-level.ts";
import { decodeState, encodeState } from "#shared/registry/snapshot-codec.ts";
import { contentsOf, GOLDEN_COPIES, unpack } from "#test/e2e/upgrade/golden/golden-copies.ts";
import { except, RAISE_CHANGES } from "#test/e2e/upgrade/objects/expected-changes.ts";
import { changesBetween, factsOfSnapshot, snapshotIn } from "#test/e2e/upgrade/objects/facts.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { awaitsBeforeRelease } from "#shared/registry/level-6/unfinished-jobs.ts";

// Opens the stores and registry backups that the releases wrote. test/e2e/upgrade/golden-copies.test.ts runs agents on them.

test("each release has a golden copy", () => {
  const releases = Array.from({ length: PREVIOUS_LEVEL }, (_, at) => versionOfLevel(at + 1));
  expect(GOLDEN_COPIES.map(({ name }) => name)).toEqual(expect.arrayContaining(releases));
});

describe.each(GOLDEN_COPIES)("the golden copy $name", (copy) => {
  const { hosts, records, unfinishedJobs } = contentsOf(copy);
  let root: string;
  let backup: Buffer;

  const openHost = (at: number) =>
    openStores(join(root, `host-${at + 1}`, "store"), { log: new RecordingLog() });

  beforeAll(async () => {
    root = await mkdtemp(join(tmpdir(), "muster-golden-"));
    unpack(copy, root, "registry.backup", "host-?/store*");
    backup = await readFile(join(root, "registry.backup"));
  });
  afterAll(() => rm(root, { recursive: true }));

  test("replays its hosts' logs to the registry that the release backed up", async () => {
    const { index } = unpackBackup(backup).head;
    const replayed: string[] = [];
    for (const at of hosts.keys()) {
      await using stores = await openHost(at);
      const { state, core } = initialStateOf((await stores.held()) ?? expect.fail("the store is empty"));
      for (const entry of core.entries)
        if (entry.index > state.index && entry.index <= index) applyEntry(state, entry);
      if (state.index === index) replayed.push(encodeState(state));
    }
    // The other hosts were frozen, or had not received the last entries.
    expect(replayed.length).toBeGreaterThanOrEqual(2);
    const expected = snapshotIn(String(backup));
    for (const snapshot of replayed) {
      expect(changesBetween(factsOfSnapshot(expected), factsOfSnapshot(snapshot))).toEqual([]);
      expect(JSON.parse(snapshot).hash).toBe(JSON.parse(expected).hash);
    }
  });

  test("raises each host's whole log to a valid registry", async () => {
    for (const at of hosts.keys()) {
      await using stores = await openHost(at);
      const { state } = (await readStoredCopy(stores)) ?? expect.fail("the store is empty");
      expect(invariantViolations(atSupportedLevel(state))).toEqual([]);
    }
  });

  test("keeps every field of its backup's records in the raise", () => {
    const snapshot = encodeState(atSupportedLevel(unpackBackup(backup).state));
    const raised = decodeState(snapshot);
    expect(raised.level).toBe(SUPPORTED_LEVEL);
    const before = unpackBackup(backup).state;
    // A recovery cannot wait for a `before_release`, so it fails that job. The others continue.
    const ended = unfinishedJobs.filter((id) =>
      before.jobs.get(id)?.ops.some(({ steps }) => steps.some(awaitsBeforeRelease)),
    );
    for (const id of unfinishedJobs)
      expect(raised.jobs.get(id)?.status).toBe(ended.includes(id) ? "error" : "running");
    const stored = JSON.parse(snapshotIn(String(backup)));
    for (const [table, count] of Object.entries(records))
      expect(stored[table].length, table).toBeGreaterThanOrEqual(count);
    const changes = changesBetween(factsOfSnapshot(snapshotIn(String(backup))), factsOfSnapshot(snapshot));
    // The raises of the frozen levels only add.
    const frozen = copy.history.at(-1) === versionOfLevel(PREVIOUS_LEVEL) ? [] : [/^added /];
    const ending = ended.flatMap((id) => [
      new RegExp(`^(?:changed record jobs|removed record jobStages) #${id} `),
      /^\w+ record instances interrupted-release-\S+ (?:changedAt|metadata|wanted|deleting|oneOffStarted):/,
    ]);
    expect(except(changes, ...frozen, ...ending, ...RAISE_CHANGES)).toEqual([]);
  });
});
