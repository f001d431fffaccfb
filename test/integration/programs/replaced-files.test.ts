import { spawn } from "node:child_process";
import { once } from "node:events";
import { copyFile, mkdtempDisposable, readFile, rename } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { expect, test, vi } from "vitest";

import { findReplacedFiles, type ScanTarget } from "#agent/host/supervision/replaced-files.ts";

/** Runs a copy of sleep(1) as the child of a shell, replaces it as dpkg does, and returns what a scan then finds. */
async function replaceRunning(parent: string, name: string, counts: ScanTarget["counts"]) {
  await using directory = await mkdtempDisposable(join(parent, "muster-test-"));
  const program = join(directory.path, name);
  await copyFile("/bin/sleep", program);
  const shell = spawn("sh", ["-c", '"$0" 600 & echo $!; wait', program], { detached: true });
  const { pid = expect.unreachable() } = shell;
  using _processes = { [Symbol.dispose]: () => void process.kill(-pid, "SIGKILL") };
  const child = Number(await once(shell.stdout, "data"));
  await vi.waitFor(async () => expect(await readFile(`/proc/${child}/maps`, "utf8")).toContain(program));
  const scan = async () =>
    (await findReplacedFiles(null, [{ key: "app", pid, counts }])).flatMap(({ files }) => files);
  expect(await scan()).toEqual([]);
  await copyFile("/bin/sleep", `${program}.new`);
  await rename(`${program}.new`, program);
  return await scan();
}

test.skipIf(process.getuid?.() !== 0).each([
  ["server", "all", ["server"]],
  ["server", "first", []],
  ["server", "qemu", []],
  ["qemu-system", "qemu", ["qemu-system"]],
] as const)("a child that runs a replaced %s in /opt, where %s count", async (name, counts, files) => {
  expect(await replaceRunning("/opt", name, counts)).toEqual(files);
});

test("a replaced temporary file is not reported", async () => {
  expect(await replaceRunning(tmpdir(), "server", "all")).toEqual([]);
});
