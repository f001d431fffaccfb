import { execFile } from "node:child_process";
import { promisify } from "node:util";

const run = promisify(execFile);
/** Programs and modules of Ganeti (Debian: ganeti-3.0), without its daemons: see .ci/setup. */
export const GANETI = "/opt/muster-tests/ganeti/usr/share/ganeti/3.0";

/** Runs Python with Ganeti's modules. */
export function python(
  args: readonly string[],
): Promise<{ readonly stdout: string; readonly stderr: string }> {
  const env = { PATH: process.env["PATH"], PYTHONPATH: GANETI };
  return run("/usr/bin/python3", [...args], { env });
}
