import { lstat } from "node:fs/promises";

import type { Container } from "#agent/ports/privileged.ts";
import { CONSENT, INIT, RUNTIMES } from "#agent/privileged/containers.ts";
import { hasProgram } from "./find.ts";

/** Required programs, keyed by package name. */
const NEEDED = { catatonit: INIT, fakeroot: "fakeroot", e2fsprogs: "/sbin/mke2fs" };

/** Returns the installed container runtimes. Rejects with setup instructions if a prerequisite is missing. */
export async function findRuntimes(isService: boolean): Promise<readonly Container["runtime"][]> {
  const runtimes: Container["runtime"][] = [];
  for (const name of RUNTIMES) if (await hasProgram(name)) runtimes.push(name);
  const lacked = runtimes.length === 0 ? ["runc"] : [];
  for (const [name, program] of Object.entries(NEEDED)) if (!(await hasProgram(program))) lacked.push(name);
  if (lacked.length > 0)
    throw new Error(`containers need more programs: apt-get install ${lacked.join(" ")}`);
  if (isService && (await lstat(CONSENT).catch(() => null))?.uid !== 0)
    throw new Error(`root has to allow containers on this host: touch ${CONSENT}`);
  if (!isService && process.getuid?.() !== 0)
    throw new Error("containers need the package's service, or an agent that runs as root");
  return runtimes;
}
