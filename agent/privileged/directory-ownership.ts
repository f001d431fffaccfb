import {
  chmodSync,
  chownSync,
  closeSync,
  constants,
  fchmodSync,
  fchownSync,
  fstatSync,
  openSync,
  readdirSync,
  statSync,
  type Stats,
} from "node:fs";

import type { SharedDirectory } from "#agent/ports/privileged.ts";
import type { CheckedDirectory } from "./unit-bind-mount-staging.ts";

/** Files in a program's directory that stay owned by the agent, unless the request lists names itself. */
const AGENT_FILES = /^(?:muster[.-]|output\.log)/;
const { O_DIRECTORY, O_NOFOLLOW, O_RDONLY } = constants;
/** The open(2) flag that refers to a file of any type without opening it. Node does not export it. */
const O_PATH = 0o10_000_000;

interface User {
  readonly uid: number;
  readonly gid: number;
}

interface Program extends User {
  /** A sandbox gets files of any name, except those with another hard link, which may be a running database's. */
  readonly isSandbox?: boolean;
}

type Filter = (name: string, found: Stats, isTopLevel: boolean) => boolean;

/**
 * Lets a program write to one of the agent's directories and gives it ownership of its files. The directory stays the
 * agent's and is sticky, so the program cannot write or replace the agent's files, while the agent can move any. Other
 * users have no access.
 */
export function grantDirectory(directory: SharedDirectory, agent: User, program: Program): CheckedDirectory {
  return withAgentDirectory(directory, agent, (fd) => {
    fchownSync(fd, agent.uid, program.gid);
    fchmodSync(fd, 0o1770);
    transferOwnership(fd, { from: agent, to: program, filter: filterOf(directory, program) });
    return identify(directory, fd);
  });
}

/** Checks that a directory is the agent's, and leaves its ownership as it is. */
export function checkDirectory(directory: SharedDirectory, agent: User): CheckedDirectory {
  return withAgentDirectory(directory, agent, (fd) => identify(directory, fd));
}

function identify({ path }: SharedDirectory, fd: number): CheckedDirectory {
  const { dev, ino } = fstatSync(fd, { bigint: true });
  return { path, identity: `${dev}:${ino}` };
}

/** Returns ownership of a directory's files to the agent after the program has exited. */
export function reclaimDirectory(directory: SharedDirectory, agent: User, program: Program): void {
  withAgentDirectory(directory, agent, (fd) => {
    transferOwnership(fd, { from: program, to: agent, filter: filterOf(directory, program) });
    fchownSync(fd, agent.uid, agent.gid);
    fchmodSync(fd, 0o700);
  });
}

/**
 * Returns each directory's topmost ancestor that other users cannot enter. A unit gets an empty directory in its place,
 * so that it can reach its own.
 */
export function inaccessibleAncestors(directories: readonly SharedDirectory[]): readonly string[] {
  const paths = directories.map(({ path }) => path);
  const closed = paths.flatMap((path) => {
    const parents = [...path.matchAll(/(?<!^)\//g)].map(({ index }) => path.slice(0, index));
    return parents.find((parent) => (statSync(parent).mode & constants.S_IXOTH) === 0) ?? [];
  });
  return [...new Set(closed)].filter((path) => !paths.includes(path));
}

function filterOf({ names }: SharedDirectory, program: Program): Filter {
  if (program.isSandbox === true)
    return (_, found) => found.isDirectory() || found.nlink === 1 || found.uid === program.uid;
  return (name, _, isTopLevel) => !isTopLevel || (names?.includes(name) ?? !AGENT_FILES.test(name));
}

function withAgentDirectory<T>({ path }: SharedDirectory, agent: User, work: (fd: number) => T): T {
  const fd = openSync(path, O_RDONLY | O_DIRECTORY | O_NOFOLLOW);
  try {
    if (fstatSync(fd).uid !== agent.uid) throw new Error(`${path} does not belong to the agent's user`);
    return work(fd);
  } finally {
    closeSync(fd);
  }
}

/**
 * Changes the owner of a directory's files. Files of other users stay as they are, and no link is followed. Each name
 * is resolved once; checks and changes use its descriptor.
 */
function transferOwnership(
  fd: number,
  change: { readonly from: User; readonly to: User; readonly filter: Filter },
  isTopLevel = true,
): void {
  const { from, to, filter } = change;
  // File names need not be valid UTF-8.
  for (const name of readdirSync(pathOf(fd), "buffer")) {
    const entry = openEntry(fd, name);
    if (entry === null) continue;
    try {
      const found = fstatSync(entry);
      if (![from.uid, to.uid].includes(found.uid) || !filter(name.toString(), found, isTopLevel)) continue;
      chownSync(pathOf(entry), to.uid, to.gid);
      // Both the agent's and the program's user get the file owner's permissions.
      if (found.isFile()) chmodSync(pathOf(entry), ((found.mode >> 6) & 7) * 0o111);
      if (!found.isDirectory()) continue;
      chmodSync(pathOf(entry), 0o777);
      transferOwnership(entry, change, false);
    } finally {
      closeSync(entry);
    }
  }
}

/** Opens a directory entry. Returns null if it was removed meanwhile. */
function openEntry(directory: number, name: Buffer): number | null {
  try {
    return openSync(Buffer.concat([Buffer.from(`${pathOf(directory)}/`), name]), O_PATH | O_NOFOLLOW);
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === "ENOENT") return null;
    throw error;
  }
}

const pathOf = (fd: number): string => `/proc/self/fd/${fd}`;
