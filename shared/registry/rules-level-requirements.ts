import { Value } from "typebox/value";

import type { Refusal } from "#shared/errors/kinds.ts";
import type { EpochMs } from "#shared/lib/time.ts";
import { frozenRules } from "#shared/registry/frozen/frozen-rules.ts";
import { membersBlockingLevel } from "#shared/registry/queries/rules-level-blockers.ts";
import { ruleOf, type Command } from "./command-catalog.ts";
import { commandsIn } from "./nested-commands.ts";
import { PREVIOUS_LEVEL, SUPPORTED_LEVEL } from "./rules-level.ts";
import type { RegistryState } from "./state.ts";

/** What a cluster needs to get from an older level to the previous release's. */
const RAISING_COMMANDS = /^(?:level\.raise|member\.)/;

/**
 * Returns `upgrade_required` if the cluster's rules level lacks a command, or one of its fields or values; else null.
 * In the log, such a command would halt older agents or be misread by them.
 */
export function checkRulesLevel(
  state: Readonly<RegistryState>,
  command: Command,
  now: EpochMs,
): Refusal | null {
  // Every registry write is checked.
  if (state.level >= SUPPORTED_LEVEL) return null;
  if (state.level < PREVIOUS_LEVEL && !RAISING_COMMANDS.test(command.type))
    return upgradeRequired(state, PREVIOUS_LEVEL, command.type, now);
  const unsupported = [command, ...commandsIn(command)].find((one) => !fitsFrozenRules(one));
  return unsupported === undefined ? null : upgradeRequired(state, SUPPORTED_LEVEL, unsupported.type, now);
}

/** Whether the frozen rules read all of a command that today's rules read. One that both reject is simply invalid. */
function fitsFrozenRules(command: Command): boolean {
  const [current, frozen] = [ruleOf(command.type)?.body, frozenRules().ruleOf(command.type)?.body];
  if (frozen === undefined) return false;
  if (current === undefined || !Value.Check(current, command)) return true;
  const read = Value.Clean(current, Value.Clone(command));
  return Value.Check(frozen, command) && Value.Equal(read, Value.Clean(frozen, Value.Clone(read)));
}

function upgradeRequired(
  state: Readonly<RegistryState>,
  level: number,
  needs: string,
  now: EpochMs,
): Refusal {
  const members = membersBlockingLevel(state, level, now).map(({ name }) => name);
  return { kind: "upgrade_required", facts: { needs, members } };
}
