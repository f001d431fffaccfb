import { execFile } from "node:child_process";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { basename, join, resolve } from "node:path";
import { promisify } from "node:util";

import { baseSystem, hostsSkipReason } from "./hosts.ts";

export const ROOT = new URL("../../..", import.meta.url).pathname;

/** Builds the package once for all tests unless MUSTER_TEST_DEB names one. Skips the tests if hosts cannot boot. */
export default async function makePackage(): Promise<(() => Promise<void>) | undefined> {
  const reason = hostsSkipReason();
  if (reason !== null) {
    process.stderr.write(`tests of the package are skipped: ${reason}\n`);
    delete process.env["MUSTER_TEST_DEB"];
    return undefined;
  }
  // Build the hosts' base system here: the first build takes minutes and would exceed a test timeout.
  const [deb] = await Promise.all([builtPackage() || buildPackage(), baseSystem()]);
  const directory = await mkdtemp(join(tmpdir(), "muster-package-"));
  process.env["MUSTER_TEST_DEB"] = deb;
  process.env["MUSTER_TEST_UNCOMPRESSED_DEB"] = await decompress(deb, directory);
  return () => rm(directory, { recursive: true });
}

/** Writes a package with the same archives, decompressed, into `directory` and returns its path. */
async function decompress(deb: string, directory: string): Promise<string> {
  const script = 'ar x "$1"; unxz ./*.xz; ar rc "$2" debian-binary control.tar data.tar';
  await promisify(execFile)("sh", ["-ec", script, "sh", resolve(deb), basename(deb)], { cwd: directory });
  return join(directory, basename(deb));
}

export async function buildPackage(): Promise<string> {
  const { stdout } = await promisify(execFile)("npm", ["run", "--silent", "package"], { cwd: ROOT });
  return join(ROOT, stdout.slice(0, stdout.indexOf(":")));
}

/** Returns the built package's path, or an empty string if test hosts cannot boot on this machine. */
export function builtPackage(): string {
  return process.env["MUSTER_TEST_DEB"] ?? "";
}

/** Like `builtPackage`, but uncompressed, which saves two seconds of CPU time per installation. */
export function uncompressedPackage(): string {
  return process.env["MUSTER_TEST_UNCOMPRESSED_DEB"] ?? "";
}

/** Returns a script that kills and restarts the agent, then reinstalls it from the package in /srv. */
export function reinstallAgentScript(deb: string): string {
  return `
    systemctl kill --kill-who=main --signal=KILL muster
    until systemctl --quiet is-active muster; do sleep 0.1; done
    systemctl restart muster
    apt-get install -y --reinstall /srv/${basename(deb)}`;
}

/** Returns a script that restarts the matching units through systemd, and waits until each has a new process. */
export function restartUnitsScript(...patterns: readonly string[]): string {
  const units = patterns.map((pattern) => `'${pattern}'`).join(" ");
  return `
    pids() { systemctl show --value --property=MainPID ${units} | grep '^[1-9]'; }
    before=$(pids)
    systemctl restart ${units} || true
    until [ "$(pids | grep -cvxF "$before")" = "$(wc -l <<<"$before")" ]; do
      [ $SECONDS -lt 90 ] || { systemctl list-units --all ${units}; exit 1; }
      sleep 0.2
    done`;
}
