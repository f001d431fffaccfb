import type { BadField } from "#shared/errors/kinds.ts";
import { lazyValidator, type LazyValidator } from "#shared/lib/lazy-validator.ts";
import { nestsDeeperThan } from "#shared/lib/json-depth.ts";
import { isRecord, tryParseJson } from "#shared/lib/json.ts";
import { ruleOf, type Command } from "./command-catalog.ts";
import { Envelope } from "./command-envelope.ts";
import { commandsIn, mayBeInJob } from "./nested-commands.ts";
import { SUPPORTED_LEVEL } from "./rules-level.ts";
import { COMMAND_DEPTH_MAX } from "./limits.ts";
import type { Rule } from "#shared/registry/reducers/define-command.ts";
import type { LogEntry } from "./log-entry.ts";

export type Decoded =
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

/** Decodes a command entry. Pure, and identical on every agent that supports the rules level. */
export function decodeCommand(data: string): Decoded {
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
  if (type === null) return badCommand({ field: "command.type", rule: "must be a string" });
  const rule = ruleOf(type);
  if (rule === undefined) return { kind: "unknown", envelope, name: `the command ${JSON.stringify(type)}` };
  if (nestsDeeperThan(envelope.command, COMMAND_DEPTH_MAX))
    return badCommand({ field: "command", rule: `must not nest deeper than ${COMMAND_DEPTH_MAX} levels` });
  const command = envelope.command as Command;
  const validator = validatorOf(type, rule);
  if (!validator.Check(command)) return badCommand(firstError(validator, command, "command"));
  const bad = validateInnerCommands(command);
  if (bad !== null) return badCommand(bad);
  const level =
    command.type === "level.raise" ? command.to : command.type === "cluster.create" ? command.level : 0;
  if (level > SUPPORTED_LEVEL) return { kind: "unknown", envelope, name: `the step to level ${level}` };
  return { kind: "command", envelope, command, rule };
}

function validatorOf(type: string, { body }: Pick<Rule, "body">): LazyValidator {
  const cached = commandValidators.get(type);
  if (cached !== undefined) return cached;
  const validator = lazyValidator(body);
  commandValidators.set(type, validator);
  return validator;
}

/** Validates a job's commands. */
function validateInnerCommands(outer: Command): BadField | null {
  for (const [i, command] of commandsIn(outer).entries()) {
    const root = `command ${i} of the job`;
    const rule = ruleOf(command.type);
    if (rule === undefined || !mayBeInJob(command.type))
      return { field: root, rule: "is not allowed in a job" };
    const validator = validatorOf(command.type, rule);
    if (!validator.Check(command)) return firstError(validator, command, root);
  }
  return null;
}

/** Returns the rules level at which an entry creates a cluster, if it does. Up to 0.6.0, that was always level 1. */
export function initialLevelOf({ data }: LogEntry): number | null {
  const command = parse(data)?.["command"];
  if (!isRecord(command) || command["type"] !== "cluster.create") return null;
  return typeof command["level"] === "number" ? Math.min(command["level"], SUPPORTED_LEVEL) : 1;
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
