import { mkdtempDisposable, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { expect, test } from "vitest";

import { StoreReporter } from "#agent/lib/backup-store/store-reporter.ts";
import type { BucketSetting } from "#agent/ports/backup-store.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";

const KEYS = { "s3.key": "access:secret\n", "backup.key": `AGE-SECRET-KEY-1${"Q".repeat(58)}\n` };

test.each([
  ["s3.key", null],
  ["s3.key", "no colon"],
  ["backup.key", null],
  ["backup.key", "a passphrase"],
] as const)("a host whose %s holds %j lacks keys, until the file is installed", async (name, text) => {
  await using directory = await mkdtempDisposable(join(tmpdir(), "muster-keys-"));
  const pathOf = (file: string): string => join(directory.path, file);
  for (const [file, content] of Object.entries({ ...KEYS, [name]: text }))
    if (content !== null) await writeFile(pathOf(file), content);
  const clock = new FakeClock();
  using reporter = new StoreReporter(
    { clock, log: new RecordingLog() },
    {
      place: directory.path,
      dataDir: directory.path,
      bucket: { keyFile: pathOf("s3.key") } as BucketSetting,
      encryptionKeyFile: pathOf("backup.key"),
      intervalMs: 3_600_000,
      isTrial: false,
    },
  );
  const nextReport = () => new Promise((resolve) => reporter.onChange(() => resolve(reporter.report)));
  reporter.start();
  expect(await nextReport()).toEqual({ place: "bucket", databaseIntervalH: 1, lacksKeys: true });
  await writeFile(pathOf(name), KEYS[name]);
  const [report] = await Promise.all([nextReport(), clock.advance(2000)]);
  expect(report).toEqual({ place: "bucket", databaseIntervalH: 1 });
});
