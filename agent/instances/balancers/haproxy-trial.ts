import { mkdir } from "node:fs/promises";
import { basename, dirname, join } from "node:path";

import { runTool, toolErrorMessage } from "#agent/lib/run-tool.ts";
import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import { CONFIG_FILE, HAPROXY_PROGRAM } from "#shared/scaling-groups/haproxy/config.ts";
import { parseAlerts } from "#shared/scaling-groups/haproxy/replies.ts";

const TRIAL_MS_MAX = 10_000;
const CERTIFICATE_CONFIG = "frontend trial\n  bind unix@unused ssl crt trial.pem\n";

/**
 * Returns the errors for which this host's HAProxy rejects a configuration. Rejects if HAProxy cannot be asked. It gets
 * a new directory, because the running HAProxy can write to its own.
 */
export async function haproxyErrorsIn(
  path: string,
  files: Readonly<Record<string, string>>,
): Promise<readonly string[]> {
  await mkdir(dirname(path), { recursive: true, mode: 0o700 });
  const directory = new WorkloadPath(dirname(path)).below(basename(path));
  const cwd = await directory.makePrivate();
  try {
    for (const [name, text] of Object.entries(files)) await directory.below(name).write(text);
    await runTool([HAPROXY_PROGRAM, "-c", "-f", CONFIG_FILE], { cwd, timeout: TRIAL_MS_MAX });
    return [];
  } catch (error) {
    const alerts = parseAlerts(toolErrorMessage(error));
    if (alerts.length > 0) return alerts;
    throw error;
  } finally {
    await directory.remove();
  }
}

/**
 * Whether this host's HAProxy refuses a certificate. Its OpenSSL may be stricter than Node's, and one such certificate
 * would keep it from starting for any group. Rejects if HAProxy cannot be asked.
 */
export async function isRefusedByHaproxy(balancersDirectory: string, pem: string): Promise<boolean> {
  const files = { "trial.pem": pem, [CONFIG_FILE]: CERTIFICATE_CONFIG };
  const errors = await haproxyErrorsIn(join(balancersDirectory, ".certificate-trial"), files);
  if (errors.some((one) => one.includes("trial.pem"))) return true;
  if (errors.length > 0) throw new Error(errors.join("; "));
  return false;
}
