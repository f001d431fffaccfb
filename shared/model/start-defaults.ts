import { Type } from "typebox";

// A changed default restarts nothing, so a process may run without it. Each start records the defaults that it applies,
// and the host reports those that a process is missing. A new one needs a row here, and one in pending-defaults.ts.

/** The defaults that a process gets only at its start, with the words that users see. */
const START_DEFAULTS = {
  private_ports: "private ports",
  memory_limit: "an enforced memory limit",
  private_ipc: "its own shared memory",
  private_network: "a private network",
} as const;
export type StartDefault = keyof typeof START_DEFAULTS;

export const ALL_START_DEFAULTS = Object.keys(START_DEFAULTS) as readonly StartDefault[];

/** Keys of `START_DEFAULTS`, although newer agents may record and report others. */
export const StartDefaultNames = Type.Array(Type.String({ maxLength: 32 }), { maxItems: 16 });

export function describeDefaults(names: readonly string[]): string[] {
  return ALL_START_DEFAULTS.flatMap((name) => (names.includes(name) ? START_DEFAULTS[name] : []));
}
