import { mkdir } from "node:fs/promises";

import { runTool, toolErrorMessage } from "#agent/lib/run-tool.ts";
import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import { HAPROXY_PROGRAM } from "./haproxy.ts";

/** The dot keeps the directory from being taken for a load balancer's. */
const TRIAL_DIRECTORY = ".certificate-trial";
const TRIAL_MS_MAX = 10_000;
const CONFIG = "frontend trial\n  bind unix@unused ssl crt trial.pem\n";

/**
 * Whether this host's HAProxy refuses a certificate. Its OpenSSL may be stricter than Node's, and one such certificate
 * would keep it from starting for any group. Rejects if HAProxy cannot be asked.
 */
export async function isRefusedByHaproxy(balancersDirectory: string, pem: string): Promise<boolean> {
  await mkdir(balancersDirectory, { recursive: true, mode: 0o700 });
  const directory = new WorkloadPath(balancersDirectory).below(TRIAL_DIRECTORY);
  const cwd = await directory.makePrivate();
  try {
    await directory.below("trial.pem").write(pem);
    await directory.below("trial.cfg").write(CONFIG);
    await runTool([HAPROXY_PROGRAM, "-c", "-f", "trial.cfg"], { cwd, timeout: TRIAL_MS_MAX });
    return false;
  } catch (error) {
    if (/\[ALERT\].*trial\.pem/.test(toolErrorMessage(error))) return true;
    throw error;
  } finally {
    await directory.remove();
  }
}
