import type { Command, CommandOf } from "#shared/registry/commands.ts";
import type { Login } from "#shared/registry/records/user.ts";

import { shownParams } from "./params.ts";

type NewJob = CommandOf<"job.submit">;
type NewOp = NewJob["ops"][number];
type NewStep = NewOp["steps"][number];

/** One part of an operation. Steps are done one after the other. */
export type StepWish =
  /** Takes effect as a whole or not at all. Answers with a list of what the commands answer. */
  | { readonly do: "commands"; readonly commands: readonly Command[]; readonly only?: "rollback" }
  /** What the operation results in, whatever its other steps answer. */
  | { readonly do: "answer"; readonly result: unknown }
  | Exclude<NewStep, { readonly do: "commands" | "answer" }>;

/** One operation of a job; Ganeti calls it an opcode. */
interface OpWish {
  /** As the dialect calls it: `OP_GROUP_ADD`. */
  readonly name: string;
  /** What callers are shown of it. Secrets in it are masked by their names, and what is long is shortened. */
  readonly params: Readonly<Record<string, unknown>>;
  readonly steps: readonly StepWish[];
  /** Lines with which its log begins. */
  readonly log?: readonly string[];
}

/** What a dialect wants done. An operation that has only commands is done when its job's number is told. */
export interface JobWish extends Partial<
  Pick<NewJob, "priority" | "depends" | "locks" | "reason" | "dry_run">
> {
  readonly ops: readonly OpWish[];
}

/** The command that submits it. */
export function jobCommand(
  { ops, ...wish }: JobWish,
  { name, login }: { readonly name: string; readonly login?: Login },
): NewJob {
  return {
    type: "job.submit",
    ...wish,
    by: name,
    uid: login?.uid ?? null,
    ops: ops.map(({ log, ...op }) => ({
      ...op,
      params: shownParams(op.params),
      steps: op.steps as NewStep[],
      ...(log === undefined ? {} : { log: [...log] }),
    })),
  };
}
