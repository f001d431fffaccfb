import { access } from "node:fs/promises";
import { join } from "node:path";

import type { HostTask, TaskHandler } from "#agent/ports/jobs.ts";
import type { LvmRequest, PrivilegedResponse } from "#agent/ports/privileged.ts";
import { runTool } from "#agent/lib/run-tool.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { JOB_RESPONSE_CHARS_MAX } from "#shared/registry/limits.ts";

const COMMAND_TIMEOUT_MS = 60_000;
const MIB = 1024 * 1024;

/** Search path for the LVM tools, independent of the agent's own PATH. */
const PATHS = ["/usr/sbin", "/sbin", "/usr/bin", "/bin"];

/** How each kind of storage is listed: the program, the key of its report, and the columns for name, size, free space and attributes. */
const KINDS = {
  "lvm-pv": ["pvs", "pv", "pv_name", "pv_size", "pv_free", "pv_attr"],
  "lvm-vg": ["vgs", "vg", "vg_name", "vg_size", "vg_free", "vg_attr"],
} as const;

type Kind = keyof typeof KINDS;
type Column = string | number | boolean;
/** Parameters of a `storage.list` task. `node` is the name shown in the list; `part` selects the page. */
type ListParams = {
  readonly kind: Kind;
  readonly node: string;
  readonly fields: readonly string[];
  readonly part: number;
};

interface Options {
  readonly paths?: readonly string[];
  /** Runs LVM commands through the root helper. If null, the agent runs them itself and must be root. */
  readonly privileged?: ((request: LvmRequest) => Promise<PrivilegedResponse>) | null;
}

/** One row of an LVM storage listing. Sizes are in MiB. */
type Unit = Readonly<Record<string, Column>>;

/**
 * Returns the LVM task handlers, which need lvm2. `storage.list` returns one page, since a long list exceeds the result
 * size limit. `storage.allow` sets whether a physical volume is allocatable. `storage.repair` removes missing volumes
 * from a group.
 */
export function lvmTaskHandlers({ paths = PATHS, privileged = null }: Options = {}): readonly TaskHandler[] {
  const run = async (program: string, args: readonly string[], { signal }: HostTask): Promise<string> => {
    const what = `run ${program}`;
    if (!(await isInstalled(paths, program)))
      throw new AppError("change_refused", { what, reason: "lvm2 is not installed on the host" });
    try {
      if (privileged !== null)
        return (await privileged({ do: "lvm", command: [program, ...args] })).output ?? "";
      const env = { PATH: paths.join(":"), LVM_SUPPRESS_FD_WARNINGS: "1" };
      return (await runTool([program, ...args], { signal, timeout: COMMAND_TIMEOUT_MS, env })).stdout;
    } catch (error) {
      signal.throwIfAborted();
      const { stderr = "", message } = error as Error & { readonly stderr?: string };
      const reason = stderr.trim() === "" ? message : stderr.trim();
      throw new AppError("change_refused", { what, reason: reason.slice(0, 256) });
    }
  };
  /** The latest LVM listing, cached so that all tasks of a job page through the same one. */
  let latest: { readonly job: number; readonly units: Promise<readonly Unit[]> } | null = null;
  return [
    {
      name: "storage.list",
      execute: async (task) => {
        const { kind, node, fields, part } = task.params as ListParams;
        if (latest?.job !== task.job)
          latest = { job: task.job, units: unitsOf(kind, (...of) => run(...of, task)) };
        const rows = (await latest.units).map((unit) =>
          fields.map((field) => ({ ...unit, node })[field] ?? null),
        );
        return { units: paginate(rows)[part] ?? [] };
      },
    },
    {
      name: "storage.allow",
      execute: async (task) => {
        const { name, allocatable } = task.params as { name: string; allocatable: boolean };
        await run("pvchange", ["--allocatable", allocatable ? "y" : "n", "--", name], task);
        return null;
      },
    },
    {
      name: "storage.repair",
      execute: async (task) => {
        await run("vgreduce", ["--removemissing", "--", String(task.params["name"])], task);
        return null;
      },
    },
  ];
}

async function unitsOf(
  kind: Kind,
  run: (program: string, args: readonly string[]) => Promise<string>,
): Promise<readonly Unit[]> {
  const [program, key, ...columns] = KINDS[kind];
  const form = ["--reportformat", "json", "--units", "b", "--nosuffix", "-o", columns.join(",")];
  const parsed = JSON.parse(await run(program, form)) as {
    readonly report: readonly Readonly<Record<string, readonly Readonly<Record<string, string>>[]>>[];
  };
  return parsed.report.flatMap((report) =>
    (report[key] ?? []).map((row) => {
      const [name = "", bytes, freeBytes, attributes = ""] = columns.map((column) => row[column]);
      const [size = 0, free = 0] = [bytes, freeBytes].map((one) => Math.floor(Number(one) / MIB));
      const allocatable = kind === "lvm-vg" || attributes.startsWith("a");
      return { type: kind, name, size, free, used: size - free, allocatable };
    }),
  );
}

/** Splits rows into pages that each fit in one task result. */
function paginate(rows: readonly unknown[]): readonly (readonly unknown[])[] {
  const parts: unknown[][] = [[]];
  for (const row of rows) {
    const part = parts.at(-1) ?? [];
    const fits = JSON.stringify({ units: [...part, row] }).length < JOB_RESPONSE_CHARS_MAX - 64;
    if (fits) part.push(row);
    else parts.push([row]);
  }
  return parts;
}

async function isInstalled(directories: readonly string[], program: string): Promise<boolean> {
  const found = directories.map((directory) => access(join(directory, program)));
  return Promise.any(found).then(
    () => true,
    () => false,
  );
}
