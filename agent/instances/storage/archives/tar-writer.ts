import { spawn, type ChildProcess } from "node:child_process";
import { basename, dirname, resolve } from "node:path";
import { PassThrough, pipeline, type Readable } from "node:stream";

import { childEnvironment } from "#agent/lib/child-environment.ts";
import { CHECK_SOCKET, ROOT_FILE_PREFIX } from "#agent/instances/drivers/driver-interface.ts";

/** Marker file in an instance's directory that records which move delivered its disks. Never archived. */
export const ARRIVAL_MARKER = "arrived";

export interface ArchiveStream {
  readonly content: Readable;
  /** Resolves to true once the whole directory has been read into the archive. */
  readonly isComplete: Promise<boolean>;
  readonly stop: () => void;
}

/**
 * Streams a directory as a sparse tar archive. The matching parser is in tar-reader.ts.
 *
 * @param more Paths elsewhere, which are archived as if they were in the directory.
 */
export function pack(directory: string, more: readonly string[] = []): ArchiveStream {
  const excluded = [ARRIVAL_MARKER, CHECK_SOCKET, `${ROOT_FILE_PREFIX}*`].map(
    (name) => `--exclude=./${name}`,
  );
  const added = more.flatMap((path) => ["-C", resolve(dirname(path)), `./${basename(path)}`]);
  return runTar(["-C", directory, ...excluded, ".", ...added]);
}

/** Streams an archive of only one directory, under its own name. */
export function packEntry(path: string): ArchiveStream {
  return runTar(["-C", dirname(path), `./${basename(path)}`]);
}

function runTar(selection: readonly string[]): ArchiveStream {
  const args = ["--format=gnu", "--numeric-owner", "--sparse", "-cf", "-", ...selection];
  const child = spawn("tar", args, { stdio: ["ignore", "pipe", "ignore"], env: childEnvironment("tool") });
  // Node discards a child process's output if the child exits before anything reads it.
  const content = pipeline(child.stdout, new PassThrough(), () => undefined);
  return { content, isComplete: exitsSuccessfully(child), stop: () => void child.kill("SIGKILL") };
}

async function exitsSuccessfully(child: ChildProcess): Promise<boolean> {
  return new Promise((settle) => {
    child.once("exit", (code) => settle(code === 0));
    child.once("error", () => settle(false));
  });
}
