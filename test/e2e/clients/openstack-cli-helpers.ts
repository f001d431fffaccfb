import { execFile } from "node:child_process";

/** Also covers scripts of several OpenStack commands, each of which can take 15 s to start on a busy machine. */
const TIMEOUT_MS = 240_000;

export interface CliResult {
  readonly code: number;
  readonly out: string;
  readonly err: string;
}

/** Runs a program with a minimal environment, so the developer's credentials are not used. Never rejects. */
export function run(
  program: string,
  args: readonly string[],
  env: Record<string, string> = {},
): Promise<CliResult> {
  const { PATH = "", HOME = "" } = process.env;
  const options = { env: { PATH, HOME, NO_PROXY: "*", LANG: "C.UTF-8", ...env }, timeout: TIMEOUT_MS };
  return new Promise((resolve) => {
    execFile(program, args, options, (error, out, err) => {
      resolve({ code: error === null ? 0 : Number(error.code ?? -1), out, err });
    });
  });
}

/** Returns a property's value from a table printed by an OpenStack CLI. */
export function cell({ out, err }: CliResult, name: string): string {
  const found = new RegExp(`^\\| ${name} +\\| (.*?) *\\|$`, "m").exec(out)?.[1];
  if (found === undefined) throw new Error(`no ${name} in: ${out}${err}`);
  return found;
}

/** Returns a pattern matching a CLI table row that starts with the given cells. */
export function row(...cells: string[]): RegExp {
  return new RegExp(`^\\| ${cells.join(" +\\| ")} +\\|`, "m");
}
