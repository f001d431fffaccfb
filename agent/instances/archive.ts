import { spawn, type ChildProcess } from "node:child_process";
import { PassThrough, pipeline, type Readable } from "node:stream";

import { variablesFor } from "#agent/programs/surroundings.ts";

/** Says in the folder of an instance for which move its disks have come; no archive has it. */
export const ARRIVED = "arrived";

/** A folder on its way out. */
export interface Packing {
  readonly content: Readable;
  /** Resolves with true once all of it has been read. */
  readonly isWhole: Promise<boolean>;
  readonly stop: () => void;
}

/** Reads a folder as an archive. Holes in files cost nothing. What reads it is in tar.ts. */
export function pack(folder: string): Packing {
  const form = ["--format=gnu", "--numeric-owner", "--sparse"];
  const args = ["-C", folder, ...form, `--exclude=./${ARRIVED}`, "-cf", "-", "."];
  const child = spawn("tar", args, {
    stdio: ["ignore", "pipe", "ignore"],
    env: variablesFor("tool"),
  });
  // Node throws away what a child has printed if that ends before anybody reads.
  const content = pipeline(child.stdout, new PassThrough(), () => undefined);
  return { content, isWhole: endsWell(child), stop: () => void child.kill("SIGKILL") };
}

/** False also when it was killed, or could not be started. */
async function endsWell(child: ChildProcess): Promise<boolean> {
  return new Promise((resolve) => {
    child.once("exit", (code) => resolve(code === 0));
    child.once("error", () => resolve(false));
  });
}
