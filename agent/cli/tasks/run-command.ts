import { setTimeout as sleep } from "node:timers/promises";

import type { Command } from "commander";

import { callApi, CliError, ResponseError, type Target } from "#agent/cli/client/api-client.ts";
import {
  clientCommand,
  print,
  targetOf,
  type ConnectionOptions,
} from "#agent/cli/command/connection-options.ts";
import { relayCommand, terminalOption } from "#agent/cli/instances/instance-exec.ts";
import { EXIT } from "#agent/cli/output/exit-codes.ts";
import { withProgress } from "#agent/cli/output/progress-line.ts";
import { printError } from "#agent/cli/output/terminal-output.ts";
import { isActiveRun } from "#shared/lib/run-status.ts";
import { describeRun } from "#shared/contract/run-words.ts";
import { LOG_LINES_MAX } from "#shared/lib/limits.ts";

import { followRun, RunOutput } from "./follow-run.ts";

const ATTACH_POLL_MS = 200;
const INTERRUPTED = 130;

export function runCommand(program: Command): void {
  clientCommand(program, "run", "run a task now, or a command in a scaling group's release")
    .argument("<name>", "a task; or a scaling group, if a command follows")
    .argument("[command...]", "program and arguments, after --")
    .option("--no-wait", "return as soon as the task's run is recorded")
    .action(async (name: string, command: readonly string[], options: ConnectionOptions) => {
      if (command.length > 0 && (options.wait === false || options.json))
        throw new CliError("--no-wait and --json are for tasks; a command runs only while you are connected");
      const target = await targetOf(options);
      process.exitCode = await (command.length === 0
        ? runTask(target, name, options)
        : runInGroup(target, name, command));
    });
}

function withHint(hint: string): (error: unknown) => never {
  return (error) => {
    if (!(error instanceof ResponseError) || error.refusal?.code !== "not_found") throw error;
    throw new CliError(`${error.message}; ${hint}`);
  };
}

/** The run goes on if this process ends. */
async function runTask(target: Target, task: string, options: ConnectionOptions): Promise<number> {
  const started = await callApi(target, "POST /tasks/:task/runs", { task }).catch(
    withHint(`for a scaling group, give a command, as in \`muster run ${task} -- sh\``),
  );
  const name = `run ${started.number} of ${task}`;
  if (options.wait === false) {
    print(options, started, () => `started ${name}; see \`muster tasks show ${task}\``);
    return 0;
  }
  process.once("SIGINT", () => {
    printError(`${name} goes on; \`muster tasks stop ${task}\` stops it`);
    process.exit(INTERRUPTED);
  });
  const run = await followRun(target, started, options.json ? null : new RunOutput(LOG_LINES_MAX));
  if (options.json) print(options, run, () => "");
  else printError(`${name} ${describeRun(run)}`);
  return run.exit_code ?? EXIT.failed;
}

async function runInGroup(target: Target, id: string, command: readonly string[]): Promise<number> {
  const { id: run } = await callApi(target, "POST /elastic-clusters/:id/runs", { id }).catch(
    withHint("a task takes no command"),
  );
  const stop = (): Promise<unknown> => callApi(target, "POST /runs/:run/stop", { run }).catch(() => null);
  const interrupt = (): void => void stop().then(() => process.exit(INTERRUPTED));
  process.once("SIGINT", interrupt);
  try {
    const session = await withProgress(async (report) => {
      for (; ; await sleep(ATTACH_POLL_MS)) {
        const body = { command, ...terminalOption() };
        const attached = await callApi(target, "POST /runs/:run/attach", { run, body });
        if (attached.session !== null) return attached.session;
        if (!isActiveRun(attached.run)) throw new CliError(`the command ${describeRun(attached.run)}`);
        report(describeRun(attached.run));
      }
    });
    process.off("SIGINT", interrupt);
    return await relayCommand(target, session);
  } catch (error) {
    await stop();
    throw error;
  }
}
