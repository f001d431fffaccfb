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

/** A start brings this too, but the volume's owner knows whether it is missing, and not the process's record. */
export const VOLUME_REPLICAS = "volume_replicas";

export function describeDefaults(names: readonly string[]): string[] {
  const all = Object.entries({ ...START_DEFAULTS, [VOLUME_REPLICAS]: "replicas of its volumes" });
  return all.flatMap(([name, words]) => (names.includes(name) ? words : []));
}
