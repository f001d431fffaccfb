import { readFile } from "node:fs/promises";

import { ALL_START_DEFAULTS, type StartDefault } from "#shared/model/start-defaults.ts";
import type { RunningStatus } from "./driver-interface.ts";

/** Matches a launcher's variable that names one address for the ports, also inside a container's configuration. */
const PRIVATE_ADDRESS = /(?:INSTANCE_ADDRESS|MUSTER_PORTS)=(?!0\.0\.0\.0|(?:::)?[\0"])/;

/** Returns the field of a process's status, given the defaults that are in effect for it. */
export function missingDefaultsOf(inEffect: readonly string[]): Pick<RunningStatus, "missingDefaults"> {
  const missingDefaults = ALL_START_DEFAULTS.filter((name) => !inEffect.includes(name));
  return missingDefaults.length === 0 ? {} : { missingDefaults };
}

interface UnitRecord {
  readonly defaults?: readonly string[];
  readonly enforcesMemory?: true;
}

/** Returns the defaults that a unit was started with. A record from 0.6.0 lists none, and has these two or neither. */
export function defaultsOfUnit({ defaults, enforcesMemory }: UnitRecord): readonly string[] {
  return defaults ?? (enforcesMemory ? ["private_ports", "memory_limit"] : []);
}

/** Returns the defaults of a process without a unit whose start record lists none. Its launcher's variables show them. */
export async function defaultsOfLauncher(pid: number): Promise<StartDefault[]> {
  const variables = await readFile(`/proc/${pid}/environ`, "latin1").catch(() => "");
  // Without a unit, no restart would bring `private_ipc`.
  const others = ["memory_limit", "private_ipc"] as const;
  return PRIVATE_ADDRESS.test(variables) ? ["private_ports", ...others] : [...others];
}
