import { statfs } from "node:fs/promises";

import { abortOnFailure } from "#agent/lib/abort-on-failure.ts";
import { runInSandbox, type SandboxOptions } from "#agent/host/supervision/sandbox.ts";
import { spaceOf } from "#agent/lib/files/disk-space.ts";
import { IMPORT_RESERVE_RATIO } from "#shared/lib/limits.ts";
import { usableBytes } from "./image-cache.ts";

const CHECK_MS = 50;

/** Runs a program that unpacks an uploaded file, within the host's reserve. Rejects with its output if it fails. */
export async function expandInSandbox(
  command: readonly string[],
  { cwd, signal }: SandboxOptions,
): Promise<void> {
  const { succeeded, output } = await withinDiskReserve(cwd, signal, (guarded) =>
    runInSandbox(command, { cwd, signal: guarded }),
  );
  if (!succeeded) throw new Error(output.trim());
}

/**
 * Aborts `unpack` when only the host's reserve of space or inodes is left at `cwd`. On a host that is already that full,
 * it may use half of the rest.
 */
export async function withinDiskReserve<T>(
  cwd: string,
  signal: AbortSignal,
  unpack: (signal: AbortSignal) => Promise<T>,
): Promise<T> {
  const before = await statfs(cwd);
  const space = spaceOf(before);
  const bytesMin = Math.min(space.freeBytes - usableBytes(space), space.freeBytes / 2);
  const filesMin = Math.min(before.files * IMPORT_RESERVE_RATIO, before.ffree / 2);
  const check = async (): Promise<void> => {
    const now = await statfs(cwd).catch(() => before);
    if (spaceOf(now).freeBytes < bytesMin || now.ffree < filesMin)
      throw new Error("the unpacked image would fill this host's disk; free up space there");
  };
  using full = abortOnFailure(CHECK_MS, check);
  return await unpack(AbortSignal.any([signal, full.signal])).finally(() => full.signal.throwIfAborted());
}
