import { mkdtemp, readdir, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { expect, onTestFinished, test } from "vitest";

import { ImageCache } from "#agent/instances/drivers/guest/image-cache.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";

test("the image cache deletes only what it created and no longer needs", async () => {
  const directory = await mkdtemp(join(tmpdir(), "muster-images-"));
  onTestFinished(() => rm(directory, { recursive: true }));
  using images = new ImageCache({ clock: new FakeClock() }, { directory });
  const [used, local, unused] = ["a".repeat(64), "b".repeat(64), "c".repeat(128)];
  for (const name of [used, local, unused, `${used}.coming`, "debian.qcow2"])
    await writeFile(join(directory, name), "");
  await writeFile(images.scratchFor(crypto.randomUUID()), "");
  await images.retainOnly([
    { source: "http://127.0.0.1/a", checksum: used },
    { source: join(directory, local), checksum: null },
  ]);
  expect(await readdir(directory)).toEqual([used, local, "debian.qcow2"]);
});
