import { spawn, type ChildProcess, type StdioOptions } from "node:child_process";
import { once } from "node:events";
import { join, resolve } from "node:path";

import type { Installation } from "#agent/databases/engines/postgres/installations.ts";
import { childEnvironment } from "#agent/lib/child-environment.ts";
import { CONFIG_DIRECTORY, PASSWORD_FILE } from "./messages.ts";

/** How much of a program's output is kept. */
const OUTPUT_CHARS_MAX = 64 * 1024;
/** PostgreSQL refuses to run as root. In a user namespace it sees another user, and has none of root's capabilities. */
const WITHOUT_ROOT = ["unshare", "--map-user=65534", "--map-group=65534", "--"] as const;

/** A program of a PostgreSQL installation and its arguments. */
type Command = readonly [string, ...string[]];

export interface Outcome {
  readonly succeeded: boolean;
  /** The end of the standard output and standard error. */
  readonly output: string;
}

export function startProgram(
  { directory }: Installation,
  [name, ...args]: Command,
  options: { readonly stdio: StdioOptions; readonly detached?: boolean },
): ChildProcess {
  const [program, ...rest] = [
    ...(process.getuid?.() === 0 ? WITHOUT_ROOT : []),
    join(directory, name),
    ...args,
  ];
  const variables = { HOME: process.cwd(), PGPASSFILE: resolve(CONFIG_DIRECTORY, PASSWORD_FILE) };
  return spawn(program ?? "", rest, { ...options, env: childEnvironment("tool", variables) });
}

/** Runs a program to its end. `onOutput` sees the output as it arrives. */
export async function runProgram(
  installation: Installation,
  command: Command,
  onOutput: (text: string) => void = () => {},
): Promise<Outcome> {
  const child = startProgram(installation, command, { stdio: ["ignore", "pipe", "pipe"] });
  let output = "";
  for (const stream of [child.stdout, child.stderr])
    stream?.setEncoding("utf8").on("data", (text: string) => {
      output = (output + text).slice(-OUTPUT_CHARS_MAX);
      onOutput(text);
    });
  const [code] = await once(child, "close");
  return { succeeded: code === 0, output };
}

/** Returns the cause of a program's failure. */
export function errorIn(output: string): string {
  const [, first] = /(?:error|fatal|FATAL|PANIC): +(.*)/.exec(output) ?? [];
  return first ?? (output.trim().split("\n").at(-1) || "the program failed without a message");
}
