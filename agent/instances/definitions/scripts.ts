import { spawn } from "node:child_process";
import type { Readable, Writable } from "node:stream";
import { stripVTControlCharacters } from "node:util";

import type { InstallOrder, PrivilegedAnswer } from "#agent/ports/privileged.ts";
import { installationOf } from "#agent/privileged/definitions.ts";
import { sendPrivileged } from "#agent/supervision/privileged.ts";

/** What is kept of a line that a script prints. */
const LINE_CHARS_MAX = 400;
/** Longest that root may take to remove what scripts have left. Milliseconds. */
const TIDY_MS_MAX = 60_000;
/** The last line: see definition.sh. */
const ANSWER = /^\{"(?:error|ended)":/;

/** Scripts that run; they are ended with their input. */
interface Running {
  readonly input: Writable;
  readonly output: Readable;
}

interface Options {
  /** The agent has the part with root's rights; else it is root. */
  readonly isService: boolean;
  readonly signal: AbortSignal;
  /** Is told each line that they print. */
  readonly tell: (line: string) => void;
}

/** Carries out that order. Ends once nothing of its scripts is left; rejects with the reason and their last words, or with the signal's. */
export async function runScripts(order: InstallOrder, { isService, signal, tell }: Options): Promise<void> {
  signal.throwIfAborted();
  const { input, output } = isService ? byService(order) : asRoot(order);
  const giveUp = (): void => void output.destroy(new Error("its scripts do not end"));
  const timers = [setTimeout(giveUp, order.seconds * 1000 + TIDY_MS_MAX)];
  const stop = (): void => {
    input.end();
    timers.push(setTimeout(giveUp, TIDY_MS_MAX));
  };
  input.on("error", () => undefined); // They have ended already.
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
    detached: true, // It tidies up, whatever becomes of the agent.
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

/** Those with anything on them, as plain text. */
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
