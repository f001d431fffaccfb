import type { Command, CommandOf } from "./command-catalog.ts";

/** The commands that a job runs, in order; none for every other command. */
export function commandsIn(command: Command): readonly Command[] {
  return stepsIn(command).flatMap((step) =>
    step.do === "commands" ? (step.commands as readonly Command[]) : NONE,
  );
}

function stepsIn(command: Command): CommandOf<"job.plan">["steps"] {
  if (command.type === "job.submit") return command.ops.flatMap((op) => op.steps);
  if (command.type === "job.plans")
    return [...command.plans, ...(command.children ?? []).flatMap(({ ops }) => ops)].flatMap(
      ({ steps }) => steps,
    );
  return command.type === "job.plan" ? command.steps : [];
}

const NONE: readonly Command[] = [];

/**
 * Command types that jobs may not contain: those that carry secrets (users, tokens, registered nodes), and those with
 * their own protocols (joins, level raises, changes of primary or of an instance's host).
 */
const FORBIDDEN_IN_JOBS =
  /^(?:acme|audit|authority|job|level|user|token|node|login_key|login_token|logins|master|secret|run|values)\.|^(?:task\.advance|cluster\.create|database\.change|member\.add|replicaset\.reserve_uid|instance\.(?:place|released|arrived|deleted|migrated|stays|behind|caught_up))$/;

export function mayBeInJob(type: string): boolean {
  return type === "user.declare" || type === "run.release" || !FORBIDDEN_IN_JOBS.test(type);
}
