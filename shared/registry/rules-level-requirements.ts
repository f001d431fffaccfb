import { AppError } from "#shared/errors/app-error.ts";
import type { Refusal } from "#shared/errors/kinds.ts";
import type { EpochMs } from "#shared/lib/time.ts";
import { ruleOf, type Command } from "./command-catalog.ts";
import { laterFieldsOf, laterValuesOf } from "./decode-command.ts";
import type { Expectation } from "./command-envelope.ts";
import { commandsIn } from "./nested-commands.ts";
import { SUPPORTED_LEVEL } from "./rules-level.ts";
import { membersToUpgrade } from "#shared/registry/queries/rules-level-blockers.ts";
import { laterPropertiesOf } from "#shared/registry/records/instance-template.ts";
import type { RegistryState } from "./state.ts";
import { levelOfTopic } from "./tables.ts";

/**
 * Returns `upgrade_required` if a command, one of its fields or its precondition needs a higher rules level; else null.
 * In the log, such a command would halt older agents or be misread by them.
 */
export function checkRulesLevel(
  state: Readonly<RegistryState>,
  command: Command,
  expect: Expectation | undefined,
  now: EpochMs,
): Refusal | null {
  // Fast path for a cluster at the newest rules level, since every registry write is checked.
  if (state.level >= SUPPORTED_LEVEL) return null;
  const inner = commandsIn(command).map((one) => checkRulesLevel(state, one, undefined, now));
  const unsupported = inner.find((refusal) => refusal !== null);
  if (unsupported !== undefined) return unsupported;
  const gated = [
    ...laterFieldsOf(command),
    ...laterValuesOf(command),
    ...(command.type === "profile.create" ? laterPropertiesOf(command.spec) : []),
  ];
  const needed = [
    { needs: command.type, since: ruleOf(command.type)?.since ?? 1 },
    ...gated.map(([part, since]) => ({ needs: `${command.type} with ${part}`, since })),
    ...(expect === undefined
      ? []
      : [{ needs: `a version of ${expect.topic}`, since: levelOfTopic(expect.topic) }]),
  ].find(({ since }) => since > state.level);
  if (needed === undefined) return null;
  const members = membersToUpgrade(state, needed.since, now);
  return { kind: "upgrade_required", facts: { needs: needed.needs, members } };
}

/** Throws `upgrade_required` unless the cluster has reached a rules level. `needs` names the feature. */
export function requireRulesLevel(state: Readonly<RegistryState>, level: number, needs: string): void {
  if (state.level >= level) return;
  const members = membersToUpgrade(state, level, state.at);
  throw new AppError("upgrade_required", { needs, members });
}

/** Throws `upgrade_required` up front, before starting work that ends with an unsupported command. */
export function requireRulesLevelFor(state: Readonly<RegistryState>, command: Command): void {
  const unsupported = checkRulesLevel(state, command, undefined, state.at);
  if (unsupported !== null) throw AppError.of(unsupported);
}
