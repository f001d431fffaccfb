import { lstat } from "node:fs/promises";

import type { Container } from "#agent/ports/privileged.ts";
import { CONTAINERS_OPT_IN_FILE, CONTAINER_INIT, RUNTIMES } from "#agent/privileged/container-config.ts";
import { hasProgram } from "./find-program.ts";

/** Programs required to run containers, keyed by package name. */
const REQUIRED_PROGRAMS = { catatonit: CONTAINER_INIT, e2fsprogs: "/sbin/mke2fs" };

/** Returns the installed container runtimes. Rejects with setup instructions if a prerequisite is missing. */
export async function findRuntimes(hasRootHelper: boolean): Promise<readonly Container["runtime"][]> {
  const runtimes: Container["runtime"][] = [];
  for (const name of RUNTIMES) if (await hasProgram(name)) runtimes.push(name);
  const missing = runtimes.length === 0 ? ["runc"] : [];
  for (const [name, program] of Object.entries(REQUIRED_PROGRAMS))
    if (!(await hasProgram(program))) missing.push(name);
  if (missing.length > 0)
    throw new Error(`containers need additional packages; run \`apt-get install ${missing.join(" ")}\``);
  if (hasRootHelper && (await lstat(CONTAINERS_OPT_IN_FILE).catch(() => null))?.uid !== 0)
    throw new Error(
      `containers are not enabled on this host; run \`touch ${CONTAINERS_OPT_IN_FILE}\` as root`,
    );
  if (!hasRootHelper && process.getuid?.() !== 0)
    throw new Error("containers need an agent that runs as the packaged systemd service or as root");
  return runtimes;
}
