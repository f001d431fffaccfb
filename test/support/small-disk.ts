import { execFile } from "node:child_process";
import { mkdtemp, rmdir } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";

const run = promisify(execFile);

/** Mounts a tmpfs of the given size in `mount` syntax, such as `3m`. Requires root. */
export async function mountSmallDisk(size: string): Promise<AsyncDisposable & { readonly path: string }> {
  const path = await mkdtemp(join(tmpdir(), "muster-disk-"));
  await run("mount", ["-t", "tmpfs", "-o", `size=${size}`, "tmpfs", path]);
  return {
    path,
    async [Symbol.asyncDispose]() {
      await run("umount", ["--lazy", path]);
      await rmdir(path);
    },
  };
}
