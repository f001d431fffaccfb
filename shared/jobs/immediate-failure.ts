import { Value } from "typebox/value";

import type { EpochMs } from "#shared/lib/time.ts";
import { ruleAt, tryCommand } from "#shared/registry/command-catalog.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { beginTransaction } from "#shared/registry/state-transaction.ts";

import type { JobSpec } from "./job-spec.ts";

/** The commands for the objects that a request names come first. */
const TRIED_COMMANDS_MAX = 8;

/** Whether a job only reports a refusal: it has a step that fails, or this registry refuses its first commands. */
export function failsAtOnce(state: RegistryState, { ops }: JobSpec, at: EpochMs): boolean {
  if (ops.some(({ steps }) => steps.some((step) => step.do === "fail"))) return true;
  const first = ops[0]?.steps[0];
  if (first?.do !== "commands" || first.only !== undefined) return false;
  const transaction = beginTransaction(state);
  try {
    return first.commands.slice(0, TRIED_COMMANDS_MAX).some((command) => {
      const rule = ruleAt(state, command.type);
      const isValid = rule !== undefined && Value.Check(rule.body, command);
      return !isValid || tryCommand(transaction.state, command, at) !== null;
    });
  } finally {
    transaction.rollback();
  }
}
