import { execFile } from "node:child_process";
import { basename, join } from "node:path";
import { promisify } from "node:util";

import { baseSystem, hostsSkipReason } from "./hosts.ts";

export const ROOT = new URL("../../..", import.meta.url).pathname;

/** Builds the package once for all tests unless MUSTER_TEST_DEB names one. Skips the tests if hosts cannot boot. */
export default async function makePackage(): Promise<void> {
  const reason = hostsSkipReason();
  if (reason !== null) {
    process.stderr.write(`tests of the package are skipped: ${reason}\n`);
    delete process.env["MUSTER_TEST_DEB"];
    return;
  }
  // Build the hosts' base system here: the first build takes minutes and would exceed a test timeout.
  [process.env["MUSTER_TEST_DEB"]] = await Promise.all([builtPackage() || build(), baseSystem()]);
}

async function build(): Promise<string> {
  const { stdout } = await promisify(execFile)("npm", ["run", "--silent", "package"], { cwd: ROOT });
  return join(ROOT, stdout.slice(0, stdout.indexOf(":")));
}

/** Returns the built package's path, or an empty string if test hosts cannot boot on this machine. */
export function builtPackage(): string {
  return process.env["MUSTER_TEST_DEB"] ?? "";
}

/** Returns a script that kills and restarts the agent, then reinstalls it from the package in /srv. */
export function reinstallAgentScript(deb: string): string {
  return `
    systemctl kill --kill-who=main --signal=KILL muster
    until systemctl --quiet is-active muster; do sleep 0.1; done
    systemctl restart muster
    apt-get install -y --reinstall /srv/${basename(deb)}`;
}
