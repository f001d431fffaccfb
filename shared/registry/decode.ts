import type { TSchema } from "typebox";

import type { BadField } from "#shared/errors/kinds.ts";
import { checkerOf, type Checker } from "#shared/lib/checker.ts";
import { nestsDeeperThan } from "#shared/lib/depth.ts";
import { RULES, ruleOf, type Command } from "#shared/registry/commands.ts";
import { Envelope } from "#shared/registry/envelope.ts";
import { commandsIn, mayBeInJob } from "#shared/registry/inner-commands.ts";
import { LEVEL_KNOWN } from "#shared/registry/level.ts";
import { COMMAND_DEPTH_MAX } from "#shared/registry/limits.ts";
import { hasLaterValues, laterValues } from "#shared/registry/reducers/later-values.ts";
import { laterFields, type Rule } from "#shared/registry/reducers/rule.ts";

/** What one command entry of the log says. */
export type Decoded =
  /** `command` is without what its level does not know yet. */
  | { readonly kind: "command"; readonly envelope: Envelope; readonly command: Command; readonly rule: Rule }
  /** A known command with an impossible body. Our own agents check before they propose; the entry takes no effect. */
  | { readonly kind: "bad_command"; readonly envelope: Envelope; readonly bad: BadField }
  /** No envelope at all. It takes no effect: one bad proposal must not stop every agent. */
  | { readonly kind: "bad_envelope"; readonly bad: BadField }
  /** From a newer version: it may mean something, so skipping it would make this agent differ from the others. */
  | { readonly kind: "unknown"; readonly envelope: Envelope | null; readonly name: string };

const envelopeValidator = checkerOf(Envelope);
/** Made when a command is first read: most agents never see most of them, and all together take a fifth of the agent's start. */
const commandValidators = new Map<string, Checker>();
/** Commands that got fields later; all others need no look. */
const LATER_FIELDS = new Map(
  Object.entries(RULES)
    .map(([type, { body }]) => [type, laterFields(body)] as const)
    .filter(([, fields]) => fields.length > 0),
);

/** Whether a value in them may have come later. Found out when a command is first read. */
const HAVE_LATER_VALUES = new WeakMap<TSchema, boolean>();

/** Reads a command entry by the rules of a level. Pure and the same on every agent that knows the level. */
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
  const type = typeOf(envelope.command);
  if (type === null) {
    return { kind: "bad_command", envelope, bad: { field: "command.type", rule: "must be a text" } };
  }
  const rule = ruleOf(type);
  if (rule === undefined) return { kind: "unknown", envelope, name: `the command ${JSON.stringify(type)}` };
  if (rule.since > level) {
    return {
      kind: "bad_command",
      envelope,
      bad: { field: "command.type", rule: `needs level ${rule.since}` },
    };
  }
  if (nestsDeeperThan(envelope.command, COMMAND_DEPTH_MAX)) {
    const bad = { field: "command", rule: `must not nest deeper than ${COMMAND_DEPTH_MAX} levels` };
    return { kind: "bad_command", envelope, bad };
  }
  const command = known(type, envelope.command as Command, level);
  const validator = validatorOf(type, rule);
  if (!validator.Check(command)) {
    return { kind: "bad_command", envelope, bad: firstError(validator, command, "command") };
  }
  const bad = earlyValue(command, level, "command") ?? badInner(command, level);
  if (bad !== null) return { kind: "bad_command", envelope, bad };
  if (command.type === "level.raise" && command.to > LEVEL_KNOWN) {
    return { kind: "unknown", envelope, name: `the step to level ${command.to}` };
  }
  return { kind: "command", envelope, command, rule };
}

function validatorOf(type: string, { body }: Pick<Rule, "body">): Checker {
  const known = commandValidators.get(type);
  if (known !== undefined) return known;
  const made = checkerOf(body);
  commandValidators.set(type, made);
  return made;
}

/** What is wrong with one of the commands in a job or a transaction. None of a later level is ever proposed (see requirements.ts). */
function badInner(outer: Command, level: number): BadField | null {
  // A transaction's schema limits the types of its commands.
  const isJob = outer.type !== "replicaset.transact";
  for (const [i, command] of commandsIn(outer).entries()) {
    const root = `command ${i} of the ${isJob ? "job" : "transaction"}`;
    const rule = ruleOf(command.type);
    if (rule === undefined || rule.since > level || (isJob && !mayBeInJob(command.type)))
      return { field: root, rule: "must be one that jobs may have" };
    const validator = validatorOf(command.type, rule);
    if (!validator.Check(command)) return firstError(validator, command, root);
    const early = earlyValue(command, level, root);
    if (early !== null) return early;
  }
  return null;
}

function earlyValue(command: Command, level: number, field: string): BadField | null {
  const early = laterValuesOf(command).find(([, since]) => since > level);
  return early === undefined ? null : { field, rule: `must not have ${early[0]} before level ${early[1]}` };
}

/** Fields that came later than the command and that this command has, with their levels. */
export function laterFieldsOf(command: Command): readonly (readonly [field: string, level: number])[] {
  return LATER_FIELDS.get(command.type)?.filter(([field]) => Object.hasOwn(command, field)) ?? [];
}

/** Values of enumerations that came later than the command and that this command has, with their levels. */
export function laterValuesOf(command: Command): readonly (readonly [value: string, level: number])[] {
  const { body } = ruleOf(command.type) ?? {};
  if (body === undefined) return [];
  const may = HAVE_LATER_VALUES.get(body) ?? hasLaterValues(body);
  HAVE_LATER_VALUES.set(body, may);
  return may ? laterValues(body, command) : [];
}

/** The command as programs of that level see it: what they do not know they drop. */
function known(type: string, command: Command, level: number): Command {
  if (!LATER_FIELDS.has(type)) return command;
  const early = laterFieldsOf(command).filter(([, since]) => since > level);
  if (early.length === 0) return command;
  const dropped = new Set(early.map(([field]) => field));
  return Object.fromEntries(Object.entries(command).filter(([field]) => !dropped.has(field))) as Command;
}

function parse(data: string): Record<string, unknown> | null {
  try {
    const value: unknown = JSON.parse(data);
    return typeof value === "object" && value !== null ? (value as Record<string, unknown>) : null;
  } catch {
    return null;
  }
}

function typeOf(command: unknown): string | null {
  if (typeof command !== "object" || command === null || !("type" in command)) return null;
  return typeof command.type === "string" ? command.type : null;
}

function firstError(validator: Checker, value: unknown, root: string): BadField {
  const error = validator.Errors(value)[0];
  if (error === undefined) return { field: root, rule: "is not valid" };
  return { field: root + error.instancePath.replaceAll("/", "."), rule: error.message };
}
