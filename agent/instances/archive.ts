import { spawn, type ChildProcess } from "node:child_process";
import { PassThrough, pipeline, type Readable } from "node:stream";

import { variablesFor } from "#agent/programs/surroundings.ts";

/** Marker file in an instance's directory that records which move delivered its disks. Never archived. */
export const ARRIVED = "arrived";

/** A directory being streamed as a tar archive. */
export interface Packing {
  readonly content: Readable;
  /** Resolves to true once the whole directory has been read. */
  readonly isWhole: Promise<boolean>;
  readonly stop: () => void;
}

/** Streams a directory as a sparse tar archive. The matching parser is in tar.ts. */
export function pack(folder: string): Packing {
  const form = ["--format=gnu", "--numeric-owner", "--sparse"];
  const args = ["-C", folder, ...form, `--exclude=./${ARRIVED}`, "-cf", "-", "."];
  const child = spawn("tar", args, {
    stdio: ["ignore", "pipe", "ignore"],
    env: variablesFor("tool"),
  });
  // Node discards a child process's output if the child exits before anything reads it.
  const content = pipeline(child.stdout, new PassThrough(), () => undefined);
  return { content, isWhole: endsWell(child), stop: () => void child.kill("SIGKILL") };
}

/** Resolves to false if the process fails, is killed or cannot be spawned. */
async function endsWell(child: ChildProcess): Promise<boolean> {
  return new Promise((resolve) => {
    child.once("exit", (code) => resolve(code === 0));
    child.once("error", () => resolve(false));
  });
}
