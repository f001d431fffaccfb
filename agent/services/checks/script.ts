import type { CommandRunner } from "#agent/services/commands/command-runner.ts";
import type { CommandLine } from "#shared/services/service-config.ts";
import { fail, type Check } from "./check-interface.ts";

interface Script {
  readonly command: CommandLine;
  readonly memoryBytes: number;
  readonly user: string | null;
}

/** Runs a script with Nagios exit codes: 0 passes, 1 warns, anything else fails. */
export function scriptCheck(commands: Pick<CommandRunner, "run">, { command, ...limits }: Script): Check {
  return async (context) => {
    const { code, signal: killedBy, output } = await commands.run(command, context, limits);
    if (code === 0 || code === 1) return { state: code === 0 ? "pass" : "warning", output };
    return fail(`${code === null ? `killed by ${killedBy}` : `exit code ${code}`}: ${output}`);
  };
}
