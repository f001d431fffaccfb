// oxlint-disable-next-line no-restricted-imports -- unpacks in a private directory
import { copyFile, lstat, mkdir, rm, truncate, writeFile } from "node:fs/promises";
import { dirname, join, resolve } from "node:path";
import { fileURLToPath } from "node:url";

import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import { CONTAINER_IDS } from "#agent/privileged/container-config.ts";
import { runTool, toolErrorMessage } from "#agent/host/programs/run-tool.ts";
import { expandInSandbox } from "#agent/instances/drivers/guest/expand-in-sandbox.ts";
import type { SandboxOptions } from "#agent/host/supervision/sandbox.ts";
import { imageProcessOf, type ImageProcess } from "#shared/instances/oci-config.ts";
import { errorMessage } from "#shared/lib/error-message.ts";

const UNPACK_FILE = fileURLToPath(new URL("./unpack.sh", import.meta.url));
const ARCHITECTURE = process.arch === "x64" ? "amd64" : process.arch;
/** An upload may expand to this multiple of its disk's size, since zeros and replaced files take no space there. */
const EXPANSION_MAX = 4;

interface Options {
  /** A temporary directory, which is created and removed. */
  readonly scratch: string;
  readonly signal: AbortSignal;
  readonly isUntrusted: boolean;
}

/** Unpacks an archive onto an empty disk; see unpack.sh. Returns how to run the image, or null if it does not say. */
export async function unpackImage(
  archive: string,
  disk: string,
  { scratch, signal, isUntrusted }: Options,
): Promise<ImageProcess | null> {
  await rm(scratch, { recursive: true, force: true });
  await mkdir(dirname(scratch), { recursive: true, mode: 0o700 });
  await mkdir(scratch, { mode: 0o700 });
  const options = { cwd: scratch, signal };
  try {
    await (
      isUntrusted
        ? unpackInSandbox(archive, disk, options)
        : runTool(unpackCommand(resolve(archive), resolve(disk)), options)
    ).catch((error: unknown) => {
      throw new Error(describeFailure(toolErrorMessage(error)), { cause: error });
    });
    return await readImageProcess(new WorkloadPath(scratch));
  } catch (error) {
    throw new Error(`the image ${errorMessage(error)}`, { cause: error });
  } finally {
    await rm(scratch, { recursive: true, force: true, maxRetries: 3 });
  }
}

function describeFailure(output: string): string {
  if (/Could not allocate|Not enough space/.test(output)) return "needs a larger first disk";
  const [line = ""] = output.split("\n");
  return `cannot be unpacked: ${/ msg="(.*)"/.exec(line)?.[1] ?? line}`;
}

function unpackCommand(archive: string, disk: string): readonly [string, ...string[]] {
  const ids = [String(CONTAINER_IDS.first), String(CONTAINER_IDS.count)];
  return ["env", "FAKEROOTDONTTRYCHOWN=1", "fakeroot", "bash", UNPACK_FILE, archive, disk, ...ids];
}

/** Builds the file system in a file of the sandbox's, and copies that to the disk. */
async function unpackInSandbox(archive: string, disk: string, options: SandboxOptions): Promise<void> {
  const built = join(options.cwd, "disk");
  const { size } = await lstat(disk);
  await copyFile(archive, join(options.cwd, "archive"));
  await writeFile(built, "");
  await truncate(built, size);
  // The sandbox removes the tree, or the root helper would have to return each of its files to the agent.
  const script =
    '"$@"; code=$?; { chmod -R u+rwx tree layer; rm -rf tree layer image; } 2>/dev/null; exit $code';
  await expandInSandbox(
    ["sh", "-c", script, "sh", ...unpackCommand("archive", "disk"), String(size * EXPANSION_MAX)],
    options,
  );
  const result = await lstat(built);
  if (!result.isFile() || result.size !== (size || result.size))
    throw new Error("its file system has the wrong size");
  await runTool(["cp", "--sparse=always", built, disk], options);
  // Comparing the contents would read all the disk's empty space. The archive stays, so nothing depends on this copy alone.
  if ((await lstat(disk)).size !== result.size) throw new Error("its file system was not copied completely");
  await WorkloadPath.entry(disk).syncFiles();
}

async function readImageProcess(scratch: WorkloadPath): Promise<ImageProcess | null> {
  if ((await scratch.below("config").stat()) === null) return null;
  const read = (name: string): Promise<string> => scratch.below(name).readText();
  const files = { config: await read("config"), passwd: await read("passwd"), group: await read("group") };
  return imageProcessOf(files, ARCHITECTURE);
}
