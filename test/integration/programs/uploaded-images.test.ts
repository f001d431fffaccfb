import { execFileSync, spawnSync } from "node:child_process";
import { mkdtempDisposable } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { expect, test } from "vitest";

const canMount = spawnSync("unshare", ["--mount", "true"]).status === 0;
const temporary = () => mkdtempDisposable(join(tmpdir(), "muster-upload-"));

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
