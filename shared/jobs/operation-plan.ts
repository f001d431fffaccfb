import type { Command } from "#shared/registry/command-catalog.ts";

import type { JobSpec, StepSpec } from "./job-spec.ts";

/** What a job operation does. Its commands run before its steps. */
export interface OperationWork {
  readonly commands?: readonly Command[];
  readonly steps?: readonly StepSpec[];
  /** Defaults to the result of the operation's commands. */
  readonly result?: unknown;
  readonly log?: readonly string[];
  /** A job holds the locks of all its operations. */
  readonly locks?: JobSpec["locks"];
}

/** An operation on hosts, instances or networks has Ganeti's name and parameters, whichever API submits it. */
export interface OperationPlan<Name extends string = string> extends OperationWork {
  readonly name: Name;
  readonly params: Readonly<Record<string, unknown>>;
}

export function jobSpecOf(operations: readonly OperationPlan[]): JobSpec {
  const locks = new Map(operations.flatMap((one) => one.locks ?? []).map((lock) => [lock.object, lock]));
  const ops = operations.map(({ name, params, commands = [], steps = [], result, log = [] }) => ({
    name,
    params,
    steps: [
      ...(commands.length === 0 ? [] : [{ do: "commands" as const, commands }]),
      ...steps,
      ...(result === undefined ? [] : [{ do: "answer" as const, result }]),
    ],
    log,
  }));
  return { ops, locks: [...locks.values()] };
}
