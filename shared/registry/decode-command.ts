import type { TSchema } from "typebox";

import type { BadField } from "#shared/errors/kinds.ts";
import { lazyValidator, type LazyValidator } from "#shared/lib/lazy-validator.ts";
import { nestsDeeperThan } from "#shared/lib/json-depth.ts";
import { tryParseJson } from "#shared/lib/json.ts";
import { RULES, ruleOf, type Command } from "./command-catalog.ts";
import { Envelope } from "./command-envelope.ts";
import { commandsIn, mayBeInJob } from "./nested-commands.ts";
import { SUPPORTED_LEVEL } from "./rules-level.ts";
import { COMMAND_DEPTH_MAX } from "./limits.ts";
import { hasLevelGatedValues, levelGatedValues } from "#shared/registry/reducers/level-gated-values.ts";
import type { Rule } from "#shared/registry/reducers/define-command.ts";
import { levelGatedFields } from "#shared/registry/reducers/level-gated-fields.ts";

export type Decoded =
  /** A valid command, stripped of fields that the current rules level does not support. */
  | { readonly kind: "command"; readonly envelope: Envelope; readonly command: Command; readonly rule: Rule }
  /** A known command with an invalid body; the entry has no effect. Agents validate before proposing. */
  | { readonly kind: "bad_command"; readonly envelope: Envelope; readonly bad: BadField }
  /** An invalid envelope. The entry has no effect, so that one bad proposal cannot halt every agent. */
  | { readonly kind: "bad_envelope"; readonly bad: BadField }
  /** A log entry from a newer muster version. Skipping it would make this agent's state diverge. */
  | { readonly kind: "unknown"; readonly envelope: Envelope | null; readonly name: string };

const envelopeValidator = lazyValidator(Envelope);
/** Command validators, compiled lazily: most are never needed, and all would take a fifth of startup time. */
const commandValidators = new Map<string, LazyValidator>();
/** Per command type, the fields that require a minimum cluster feature version (rules level). */
const LATER_FIELDS = new Map(
  Object.entries(RULES)
    .map(([type, { body }]) => [type, levelGatedFields(body)] as const)
    .filter(([, fields]) => fields.length > 0),
);

/** Caches whether a command's schema has enum values added at a later rules level. */
const HAVE_LATER_VALUES = new WeakMap<TSchema, boolean>();

/** Decodes a command entry at a rules level. Pure, and identical on every agent that supports the level. */
export function decodeCommand(data: string, level: number): Decoded {
  const raw = parse(data);
  if (raw === null)
    return { kind: "bad_envelope", bad: { field: "envelope", rule: "must be a JSON object" } };
  const version = raw["v"];
  if (typeof version === "number" && version !== 1 && version !== 2) {
    return { kind: "unknown", envelope: null, name: `an envelope of version ${version}` };
  }
  if (!envelopeValidator.Check(raw)) {
    return { kind: "bad_envelope", bad: firstError(envelopeValidator, raw, "envelope") };
  }
  const envelope: Envelope = raw;
  const badCommand = (bad: BadField): Decoded => ({ kind: "bad_command", envelope, bad });
  const type = typeOf(envelope.command);
  if (type === null) return badCommand({ field: "command.type", rule: "must be a text" });
  const rule = ruleOf(type);
  if (rule === undefined) return { kind: "unknown", envelope, name: `the command ${JSON.stringify(type)}` };
  if (rule.since > level) return badCommand({ field: "command.type", rule: `needs level ${rule.since}` });
  if (nestsDeeperThan(envelope.command, COMMAND_DEPTH_MAX))
    return badCommand({ field: "command", rule: `must not nest deeper than ${COMMAND_DEPTH_MAX} levels` });
  const command = dropUnsupportedFields(type, envelope.command as Command, level);
  const validator = validatorOf(type, rule);
  if (!validator.Check(command)) return badCommand(firstError(validator, command, "command"));
  const bad = findUnsupportedValue(command, level, "command") ?? validateInnerCommands(command, level);
  if (bad !== null) return badCommand(bad);
  if (command.type === "level.raise" && command.to > SUPPORTED_LEVEL) {
    return { kind: "unknown", envelope, name: `the step to level ${command.to}` };
  }
  return { kind: "command", envelope, command, rule };
}

function validatorOf(type: string, { body }: Pick<Rule, "body">): LazyValidator {
  const cached = commandValidators.get(type);
  if (cached !== undefined) return cached;
  const validator = lazyValidator(body);
  commandValidators.set(type, validator);
  return validator;
}

/** Validates a job's or transaction's commands. Later-level ones are never proposed (rules-level-requirements.ts). */
function validateInnerCommands(outer: Command, level: number): BadField | null {
  // A transaction's schema limits the types of its commands.
  const isJob = outer.type !== "replicaset.transact";
  for (const [i, command] of commandsIn(outer).entries()) {
    const root = `command ${i} of the ${isJob ? "job" : "transaction"}`;
    const rule = ruleOf(command.type);
    if (rule === undefined || rule.since > level || (isJob && !mayBeInJob(command.type)))
      return { field: root, rule: "must be one that jobs may have" };
    const validator = validatorOf(command.type, rule);
    if (!validator.Check(command)) return firstError(validator, command, root);
    const unsupported = findUnsupportedValue(command, level, root);
    if (unsupported !== null) return unsupported;
  }
  return null;
}

function findUnsupportedValue(command: Command, level: number, field: string): BadField | null {
  const unsupported = laterValuesOf(command).find(([, since]) => since > level);
  return unsupported === undefined
    ? null
    : { field, rule: `must not have ${unsupported[0]} before level ${unsupported[1]}` };
}

/** Returns the fields in this command that were added after its type, with their rules levels. */
export function laterFieldsOf(command: Command): readonly (readonly [field: string, level: number])[] {
  return LATER_FIELDS.get(command.type)?.filter(([field]) => Object.hasOwn(command, field)) ?? [];
}

/** Returns the enum values in this command that were added after its type, with their rules levels. */
export function laterValuesOf(command: Command): readonly (readonly [value: string, level: number])[] {
  const { body } = ruleOf(command.type) ?? {};
  if (body === undefined) return [];
  if (!HAVE_LATER_VALUES.has(body)) HAVE_LATER_VALUES.set(body, hasLevelGatedValues(body));
  return HAVE_LATER_VALUES.get(body) === true ? levelGatedValues(body, command) : [];
}

/** Drops fields introduced after `level`, as agents of that level would. */
function dropUnsupportedFields(type: string, command: Command, level: number): Command {
  if (level >= SUPPORTED_LEVEL || !LATER_FIELDS.has(type)) return command;
  const unsupported = laterFieldsOf(command).filter(([, since]) => since > level);
  if (unsupported.length === 0) return command;
  const dropped = new Set(unsupported.map(([field]) => field));
  return Object.fromEntries(Object.entries(command).filter(([field]) => !dropped.has(field))) as Command;
}

function parse(data: string): Record<string, unknown> | null {
  const value = tryParseJson(data);
  return typeof value === "object" && value !== null ? (value as Record<string, unknown>) : null;
}

function typeOf(command: unknown): string | null {
  if (typeof command !== "object" || command === null || !("type" in command)) return null;
  return typeof command.type === "string" ? command.type : null;
}

function firstError(validator: LazyValidator, value: unknown, root: string): BadField {
  const error = validator.Errors(value)[0];
  if (error === undefined) return { field: root, rule: "is not valid" };
  return { field: root + error.instancePath.replaceAll("/", "."), rule: error.message };
}
