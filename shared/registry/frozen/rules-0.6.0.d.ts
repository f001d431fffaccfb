import type * as IndexedMaps from "#shared/lib/indexed-map.ts";
import type { Steps } from "#shared/lib/time-slicing.ts";
import type { Applied, LogEntry } from "#shared/registry/log-entry.ts";
import type { Rule } from "#shared/registry/reducers/define-command.ts";
import type { RegistryState } from "#shared/registry/state.ts";

/** Each function is 0.6.0's version of the function of the same name in shared/registry/. */
export interface FrozenRules {
  readonly applyEntry: (state: RegistryState, entry: LogEntry) => Applied;
  readonly ruleOf: (type: string) => Rule | undefined;
  readonly nextLevelOf: (state: Readonly<RegistryState>) => number;
  readonly decodeInSteps: (text: string) => Steps<RegistryState>;
  readonly encodeInSteps: (
    state: Readonly<RegistryState>,
    write: (chunk: string) => void,
  ) => Steps<undefined>;
  readonly scrubRecords: (state: Readonly<RegistryState>) => Generator<string | null, void>;
  readonly stateHash: (state: Readonly<RegistryState>) => string;
}

export function loadRules(indexedMaps: typeof IndexedMaps): FrozenRules;
