import { execFileSync, spawnSync } from "node:child_process";
import { mkdtempDisposable } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { expect, test } from "vitest";

import { unpackImage } from "#agent/instances/drivers/container/unpack-image.ts";
import { CONTAINER_SKIP_REASON } from "#test/support/instances/container-image.ts";

const canMount = spawnSync("unshare", ["--mount", "true"]).status === 0;
const temporary = () => mkdtempDisposable(join(tmpdir(), "muster-upload-"));

test.skipIf(CONTAINER_SKIP_REASON !== null)(
  "an archive far larger than its disk is not read to its end",
  async ({ signal }) => {
    await using directory = await temporary();
    const at = (name: string): string => join(directory.path, name);
    // The archive is cut short, which tar would report at its end.
    const script = "truncate -s 2M disk; truncate -s 64M big; tar -c big | head -c 32M | gzip >archive";
    execFileSync("sh", ["-ec", script], { cwd: directory.path });
    const options = { scratch: at("scratch"), signal, isUntrusted: true };
    await expect(unpackImage(at("archive"), at("disk"), options)).rejects.toThrow(
      "needs a larger first disk",
    );
  },
);

test.skipIf(!canMount).each([
  ["space", "head -c 1000K /dev/zero >big"],
  ["inodes", "touch $(seq 97)"],
])("unpacking is stopped when it reaches the host's reserve of %s", async (_, fill) => {
  await using directory = await temporary();
  const script = `
    import { expandInSandbox } from "#agent/instances/drivers/guest/expand-in-sandbox.ts";
    const options = { cwd: "${directory.path}", signal: AbortSignal.timeout(20_000) };
    console.log(await expandInSandbox(["sh", "-c", "${fill}; exec sleep infinity"], options).catch(String));`;
  const setup = `mount -t tmpfs -o size=1m,nr_inodes=100 small ${directory.path}; exec "$@"`;
  const command = [
    "--mount",
    "sh",
    "-ec",
    setup,
    "sh",
    process.execPath,
    "--input-type=module",
    "-e",
    script,
  ];
  expect(execFileSync("unshare", command, { encoding: "utf8" })).toContain("would fill this host's disk");
});
