import { readFileSync, realpathSync } from "node:fs";
import { basename, resolve } from "node:path";

import { parseProcStat, type ProcStat } from "#shared/lib/proc-stat.ts";

/**
 * Who started this command. `typed`: a person, at an interactive shell. `unknown`: the command has a terminal to itself,
 * as under `ssh -t`, which both people and scripts use.
 */
type Invocation = "typed" | "unknown" | "script";

interface Process extends ProcStat {
  readonly argv: readonly string[];
}

/** A login shell's name begins with a dash. */
const SHELL = /^-?(?:(?:a|ba|da|c|tc|k|mk|z)?sh|fish|nu)$/;

/** An interactive shell makes each command a process group leader. In a script, the leader is the interpreter. */
export function invocation(): Invocation {
  if (![process.stdin, process.stdout, process.stderr].every(({ isTTY }) => isTTY)) return "script";
  let command = readProcess(process.pid);
  let parent = command && readProcess(command.parent);
  while (parent !== null && isWrapper(parent)) [command, parent] = [parent, readProcess(parent.parent)];
  if (command === null || command.group !== command.pid) return "script";
  if (parent?.session !== command.session || !SHELL.test(basename(parent.argv[0] ?? ""))) return "unknown";
  return runsScript(parent) ? "script" : "typed";
}

/** A shell that runs a script has the file or the text as an operand. */
function runsScript({ argv }: Process): boolean {
  const takesValue = (flag = ""): boolean =>
    ["--rcfile", "--init-file", "--init-command", "-o", "-O"].includes(flag);
  return argv.some((word, at) => at > 0 && !word.startsWith("-") && !takesValue(argv[at - 1]));
}

/** Whether a process only starts this command: sudo, npm, or muster's launcher under an older Node. */
function isWrapper({ pid, argv: [program = "", script = ""] }: Process): boolean {
  if (basename(program) === "sudo" || /^npm (?:run|exec) muster(?: |$)/.test(program)) return true;
  try {
    return (
      realpathSync(resolve(realpathSync(`/proc/${pid}/cwd`), script)) === realpathSync(process.argv[1] ?? "")
    );
  } catch {
    return false;
  }
}

/** Returns null for a process that is hidden, or outside this PID namespace. */
function readProcess(pid: number): Process | null {
  try {
    const stat = parseProcStat(readFileSync(`/proc/${pid}/stat`, "utf8"));
    const argv = readFileSync(`/proc/${pid}/cmdline`, "utf8").replace(/\0+$/, "").split("\0");
    return { ...stat, argv };
  } catch {
    return null;
  }
}
