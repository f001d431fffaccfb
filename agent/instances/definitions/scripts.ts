import { spawn } from "node:child_process";
import type { Readable, Writable } from "node:stream";
import { stripVTControlCharacters } from "node:util";

import type { InstallOrder, PrivilegedAnswer } from "#agent/ports/privileged.ts";
import { installationOf } from "#agent/privileged/definitions.ts";
import { sendPrivileged } from "#agent/supervision/privileged.ts";

/** Longer lines of script output are truncated. */
const LINE_CHARS_MAX = 400;
/** Time limit for the root helper to clean up after the scripts. */
const TIDY_MS_MAX = 60_000;
/** Matches the JSON result that definition.sh prints as its last line. */
const ANSWER = /^\{"(?:error|ended)":/;

/** Streams of the running scripts. Closing `input` stops them. */
interface Running {
  readonly input: Writable;
  readonly output: Readable;
}

interface Options {
  /** Whether the root helper is available. If not, the agent itself runs as root. */
  readonly isService: boolean;
  readonly signal: AbortSignal;
  /** Called with each line of script output. */
  readonly tell: (line: string) => void;
}

/**
 * Runs the scripts of an install request and settles after their cleanup. Rejects with the error and the last output
 * line, or with the abort reason.
 */
export async function runScripts(order: InstallOrder, { isService, signal, tell }: Options): Promise<void> {
  signal.throwIfAborted();
  const { input, output } = isService ? byService(order) : asRoot(order);
  const giveUp = (): void => void output.destroy(new Error("its scripts do not end"));
  const timers = [setTimeout(giveUp, order.seconds * 1000 + TIDY_MS_MAX)];
  const stop = (): void => {
    input.end();
    timers.push(setTimeout(giveUp, TIDY_MS_MAX));
  };
  input.on("error", () => undefined); // The scripts have already exited.
  signal.addEventListener("abort", stop, { once: true });
  let [answer, last] = ["", ""];
  try {
    for await (const line of linesOf(output)) {
      answer = ANSWER.test(line) ? line : "";
      if (answer !== "") continue;
      last = line;
      tell(line);
    }
  } catch (error) {
    signal.throwIfAborted();
    throw error;
  } finally {
    for (const timer of timers) clearTimeout(timer);
    signal.removeEventListener("abort", stop);
    input.destroy();
  }
  signal.throwIfAborted();
  const { ended, error = "it has broken off" } = answerIn(answer);
  if (ended === undefined) throw new Error(last === "" ? error : `${error}: ${last}`);
}

function byService(order: InstallOrder): Running {
  const connection = sendPrivileged(order);
  return { input: connection, output: connection };
}

function asRoot(order: InstallOrder): Running {
  const { command, variables } = installationOf(order, { uid: 0, gid: 0 });
  const [program, ...args] = command;
  const child = spawn(program, args, {
    cwd: "/",
    detached: true, // The script must finish its cleanup even if the agent dies.
    stdio: ["pipe", "pipe", "ignore"],
    env: variables,
  });
  child.once("error", (error) => child.stdout.destroy(error));
  return { input: child.stdin, output: child.stdout };
}

function answerIn(line: string): PrivilegedAnswer {
  try {
    return JSON.parse(line) as PrivilegedAnswer;
  } catch {
    return {};
  }
}

/** Yields the non-empty output lines as plain text. */
async function* linesOf(output: Readable): AsyncGenerator<string> {
  let rest = "";
  for await (const chunk of output.setEncoding("utf8")) {
    const lines = `${rest}${String(chunk)}`.split(/[\r\n]/).map((line) => line.slice(0, LINE_CHARS_MAX));
    rest = lines.pop() ?? "";
    yield* lines.map(plain).filter((line) => line !== "");
  }
}

function plain(line: string): string {
  return stripVTControlCharacters(line)
    .replaceAll(/\p{Cc}/gu, " ")
    .trim()
    .toWellFormed();
}
