import { mkdirSync, mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterAll } from "vitest";

import { BackupDirectory } from "#agent/cluster/backup/backup-directory.ts";
import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { backupsSuite } from "#test/support/suites/backups.ts";
import { FakeBackups } from "#test/unit/agent/cluster/bootstrap/fake-host.ts";

const base = mkdtempSync(join(tmpdir(), "muster-backups-"));
afterAll(() => rmSync(base, { recursive: true }));
let directories = 0;

backupsSuite("BackupDirectory", () => {
  directories += 1;
  const persistent = join(base, String(directories));
  mkdirSync(persistent);
  const inventory = { paths: () => ({ persistent, ephemeral: base, bigstore: null }) };
  const deps = { inventory, clock: new SystemClock(), log: new RecordingLog() };
  return new BackupDirectory(deps, { host: "host-1", softwareVersion: "1.2.3" });
});
backupsSuite("FakeBackups", () => new FakeBackups());
