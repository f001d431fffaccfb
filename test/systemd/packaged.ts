import { execFile } from "node:child_process";
import { basename, join } from "node:path";
import { promisify } from "node:util";

import { baseSystem, whyNoHosts } from "./hosts.ts";

export const ROOT = new URL("../..", import.meta.url).pathname;

/** Builds the package once for all tests, unless MUSTER_TEST_DEB names one; or tells them that they cannot run here. */
export default async function makePackage(): Promise<void> {
  const reason = whyNoHosts();
  if (reason !== null) {
    process.stderr.write(`tests of the package are skipped: ${reason}\n`);
    delete process.env["MUSTER_TEST_DEB"];
    return;
  }
  // The first time the system of the hosts takes minutes, which no test has.
  [process.env["MUSTER_TEST_DEB"]] = await Promise.all([builtPackage() || build(), baseSystem()]);
}

async function build(): Promise<string> {
  const { stdout } = await promisify(execFile)("npm", ["run", "--silent", "package"], { cwd: ROOT });
  return join(ROOT, stdout.slice(0, stdout.indexOf(":")));
}

/** The package; empty where no hosts can be booted to install it on. */
export function builtPackage(): string {
  return process.env["MUSTER_TEST_DEB"] ?? "";
}

/** Has the agent of a host killed, restarted, and installed anew from the package that was put into /srv. */
export function renewAgent(deb: string): string {
  return `
    systemctl kill --kill-who=main --signal=KILL muster
    until systemctl --quiet is-active muster; do sleep 0.1; done
    systemctl restart muster
    apt-get install -y --reinstall /srv/${basename(deb)}`;
}
