import { Type, type Static } from "typebox";

import type { HostIssue } from "./host-issues.ts";
import { StartDefaultNames } from "./start-defaults.ts";

// A process keeps running the program and the libraries that it has loaded, also after an update has replaced them.

/** How many replaced files are named for one workload. One restart loads them all. */
export const REPLACED_FILES_MAX = 4;
export const FILE_NAME_CHARS_MAX = 64;
/** Limits on a host's issues about replaced files. The keys of one issue must fit into its `of`. */
const FILE_LISTS_MAX = 8;
const KEYS_PER_ISSUE_MAX = 80;

/** A host's own long-lived processes, by key, with the names that users see. */
export const HOST_PROCESSES = {
  balancer: "load balancer",
  proxy: "database proxy",
  watchdog: "lease watchdog",
  agent: "agent",
} as const;
export type HostProcess = keyof typeof HOST_PROCESSES;

export const isHostProcess = (key: string): key is HostProcess => Object.hasOwn(HOST_PROCESSES, key);
export const replicaKey = (uuid: string): string => `database/${uuid}`;
export const instanceKey = (uuid: string): string => `instance/${uuid}`;

/** A replica, an instance or one of `HOST_PROCESSES` that runs replaced files, or waits for a default. */
export const OutdatedProcess = Type.Object({
  key: Type.String({ maxLength: 256 }),
  /** The files' names, without their directories. May be empty in gossip. */
  files: Type.Array(Type.String({ maxLength: FILE_NAME_CHARS_MAX }), { maxItems: REPLACED_FILES_MAX }),
  /** The defaults that its next start brings. */
  defaults: Type.Optional(StartDefaultNames),
});
export type OutdatedProcess = Readonly<Static<typeof OutdatedProcess>>;

/** In the order of their restarts. `host` stands for all of a host's `HOST_PROCESSES`. */
export const WorkloadKind = Type.Enum(["host", "database", "scaling_group", "instance"]);

/** The outdated processes that one job restarts. */
export const OutdatedWorkload = Type.Object({
  kind: WorkloadKind,
  id: Type.String(),
  name: Type.String(),
  /** Names the workload and its hosts at the start of a sentence. */
  title: Type.String(),
  hosts: Type.Array(Type.String()),
  /** Some of the replaced files. */
  files: Type.Array(Type.String()),
  /** The defaults that only a restart brings. Absent if there are none. */
  defaults: Type.Optional(StartDefaultNames),
});
export type OutdatedWorkload = Readonly<Static<typeof OutdatedWorkload>>;

/** Packs a host's outdated processes into few issues. Those with the rarest lists of files lose their lists. */
export function toHostIssues(all: readonly OutdatedProcess[]) {
  const lists = [...Map.groupBy(all, ({ files }) => files.join(" "))].toSorted(
    ([, a], [, b]) => b.length - a.length,
  );
  const rest = lists.splice(FILE_LISTS_MAX).flatMap(([, processes]) => processes);
  return [...lists, ["", rest] as const].flatMap(([why, processes]) =>
    [...Map.groupBy(processes, (_, index) => Math.floor(index / KEYS_PER_ISSUE_MAX)).values()].map(
      (some) => ({ kind: "files_replaced", of: some.map(({ key }) => key).join(" "), why }) as const,
    ),
  );
}

export function fromHostIssues(issues: readonly HostIssue[] = []): OutdatedProcess[] {
  return issues
    .filter(({ kind }) => kind === "files_replaced")
    .flatMap(({ of, why }) => of.split(" ").map((key) => ({ key, files: why.split(" ").filter(Boolean) })));
}
