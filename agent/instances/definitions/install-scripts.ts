import { spawn } from "node:child_process";
import type { Readable, Writable } from "node:stream";
import { stripVTControlCharacters } from "node:util";

import type { InstallOsRequest, PrivilegedResponse } from "#agent/ports/privileged.ts";
import { installationOf } from "#agent/privileged/os-definitions.ts";
import { sendPrivileged } from "#agent/host/supervision/root-helper-client.ts";
import { tryParseJson } from "#shared/lib/json.ts";

const LINE_CHARS_MAX = 400;
const CLEANUP_TIMEOUT_MS = 60_000;
/** Matches the JSON result that definition.sh prints as its last line. */
const RESPONSE_LINE = /^\{"(?:error|ended)":/;

/** Streams of the running OS install scripts. Closing `input` stops the scripts. */
interface ScriptStreams {
  readonly input: Writable;
  readonly output: Readable;
}

interface Options {
  /** Whether the root helper is available. If not, the agent itself runs as root. */
  readonly isService: boolean;
  readonly signal: AbortSignal;
  readonly logLine: (line: string) => void;
}

/**
 * Runs the scripts of an install request and settles after their cleanup. Rejects with the error and the last output
 * line, or with the abort reason.
 */
export async function runScripts(
  request: InstallOsRequest,
  { isService, signal, logLine }: Options,
): Promise<void> {
  signal.throwIfAborted();
  const { input, output } = isService ? runViaRootHelper(request) : runDirectly(request);
  const giveUp = (): void =>
    void output.destroy(new Error("the OS definition's scripts did not exit in time"));
  const timers = [setTimeout(giveUp, request.seconds * 1000 + CLEANUP_TIMEOUT_MS)];
  const stop = (): void => {
    input.end();
    timers.push(setTimeout(giveUp, CLEANUP_TIMEOUT_MS));
  };
  input.on("error", () => undefined); // The OS install scripts have already exited.
  signal.addEventListener("abort", stop, { once: true });
  let [response, last] = ["", ""];
  try {
    for await (const line of linesOf(output)) {
      response = RESPONSE_LINE.test(line) ? line : "";
      if (response !== "") continue;
      last = line;
      logLine(line);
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
  const { ended, error = "the OS definition's scripts were interrupted" }: PrivilegedResponse =
    tryParseJson(response) ?? {};
  if (ended === undefined) throw new Error(last === "" ? error : `${error}: ${last}`);
}

function runViaRootHelper(request: InstallOsRequest): ScriptStreams {
  const connection = sendPrivileged(request);
  return { input: connection, output: connection };
}

function runDirectly(request: InstallOsRequest): ScriptStreams {
  const { command, variables } = installationOf(request, { uid: 0, gid: 0 });
  const [program, ...args] = command;
  const child = spawn(program, args, {
    cwd: "/",
    detached: true, // The OS install script must finish its cleanup even if the agent dies.
    stdio: ["pipe", "pipe", "ignore"],
    env: variables,
  });
  child.once("error", (error) => child.stdout.destroy(error));
  return { input: child.stdin, output: child.stdout };
}

async function* linesOf(output: Readable): AsyncGenerator<string> {
  let rest = "";
  for await (const chunk of output.setEncoding("utf8")) {
    const lines = `${rest}${String(chunk)}`.split(/[\r\n]/).map((line) => line.slice(0, LINE_CHARS_MAX));
    rest = lines.pop() ?? "";
    yield* lines.map(toPlainText).filter((line) => line !== "");
  }
}

function toPlainText(line: string): string {
  return stripVTControlCharacters(line)
    .replaceAll(/\p{Cc}/gu, " ")
    .trim()
    .toWellFormed();
}
