import { readFile } from "node:fs/promises";
import { basename } from "node:path";

import { DELETED_CODE, MAPPED_PIDS_MAX, MAPPINGS_PER_PROCESS_MAX } from "#agent/ports/privileged.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";
import {
  FILE_NAME_CHARS_MAX,
  REPLACED_FILES_MAX,
  type OutdatedProcess,
} from "#shared/model/replaced-files.ts";
import { identify, type ProcessIdentity } from "./process-identity.ts";
import { ProcessTrees } from "./process-tree.ts";
import type { Privileged } from "./root-helper-client.ts";

/** How many of a workload's processes are read. The others are mostly forks of those. */
const PROCESSES_MAX = 64;
const DELETED_LINE = new RegExp(`${DELETED_CODE.before}(${DELETED_CODE.path})${DELETED_CODE.after}`, "gm");
/** Each upgrade of muster replaces these, and its long-lived processes are made to outlast that. */
const OWN_FILES = "/usr/lib/muster/";

/** The processes of a workload, or one of the host's own. */
export interface ScanTarget {
  readonly key: string;
  readonly pid: number;
  /** Which of the processes in the tree of `pid` count: all, only that one, or those whose name starts with `qemu`. */
  readonly counts: "all" | "first" | "qemu";
}

export interface ScanResult extends OutdatedProcess {
  /** The processes that run the replaced files. */
  readonly processes: readonly ProcessIdentity[];
}

/** Returns the targets that run deleted programs or libraries. Rejects if the root helper fails. */
export async function findReplacedFiles(
  privileged: Privileged | null,
  targets: readonly ScanTarget[],
): Promise<ScanResult[]> {
  const leaders = new Set(targets.filter(({ counts }) => counts !== "first").map(({ pid }) => pid));
  const trees = Map.groupBy(await new ProcessTrees().of(leaders), ({ leader }) => leader);
  const processes = new Map<string, readonly ProcessIdentity[]>();
  for (const { key, pid, counts } of targets) {
    const tree = counts === "first" ? [] : (trees.get(pid) ?? []).map((one) => one.pid);
    const pids = [...new Set([pid, ...tree])].slice(0, PROCESSES_MAX);
    const counted = counts === "qemu" ? await qemuAmong(pids) : pids;
    processes.set(
      key,
      counted.flatMap((one) => identify(one) ?? []),
    );
  }
  const paths = await readDeletedPaths(
    privileged,
    [...processes.values()].flat().map(({ pid }) => pid),
  );
  return [...processes].flatMap(([key, all]) => {
    const namesOf = ({ pid }: ProcessIdentity): string[] => fileNamesOf(paths.get(pid) ?? []);
    const outdated = all.filter((one) => namesOf(one).length > 0);
    const files = [...new Set(outdated.flatMap(namesOf))].slice(0, REPLACED_FILES_MAX);
    return outdated.length === 0 ? [] : { key, files, processes: outdated };
  });
}

/** Returns the deleted system files whose code is mapped, from the text of `/proc/PID/maps`. */
export function deletedPathsIn(maps: string): string[] {
  return [...maps.matchAll(DELETED_LINE)].slice(0, MAPPINGS_PER_PROCESS_MAX).map(([, path = ""]) => path);
}

/** Returns names that are safe to print. A file may have the temporary name that dpkg gave it last. */
export function fileNamesOf(paths: readonly string[]): string[] {
  return paths
    .filter((path) => !path.startsWith(OWN_FILES))
    .map((path) =>
      basename(path)
        .replace(/\.dpkg-(?:new|tmp)$/, "")
        .replaceAll(/[^\w.+-]/g, "?")
        .slice(0, FILE_NAME_CHARS_MAX),
    );
}

/** A VM's other processes only pass signals and output on, which is no reason to move it. */
async function qemuAmong(pids: readonly number[]): Promise<readonly number[]> {
  const names = await Promise.all(pids.map((pid) => readFile(`/proc/${pid}/comm`, "utf8").catch(() => "")));
  return pids.filter((_, index) => names[index]?.startsWith("qemu") === true);
}

/** Reads the processes of the agent's own user, and asks the root helper about the others. */
async function readDeletedPaths(
  privileged: Privileged | null,
  pids: readonly number[],
): Promise<ReadonlyMap<number, readonly string[]>> {
  const paths = new Map<number, readonly string[]>();
  const foreign: number[] = [];
  for (const pid of pids) {
    try {
      paths.set(pid, deletedPathsIn(await readFile(`/proc/${pid}/maps`, "latin1")));
    } catch (error) {
      if (errorCode(error) === "EACCES" || errorCode(error) === "EPERM") foreign.push(pid);
    }
  }
  if (privileged === null) return paths;
  while (foreign.length > 0) {
    const { output = "" } = await privileged({ do: "maps", pids: foreign.splice(0, MAPPED_PIDS_MAX) });
    for (const [, pid, path = ""] of output.matchAll(/^\/proc\/(\d+)\/maps:(.*)$/gm))
      paths.set(Number(pid), [...(paths.get(Number(pid)) ?? []), path]);
  }
  return paths;
}
