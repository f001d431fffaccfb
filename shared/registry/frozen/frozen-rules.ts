import * as indexedMaps from "#shared/lib/indexed-map.ts";
import { loadRules, type FrozenRules } from "./rules-0.6.0.js";

// A log entry must get the same result forever, so the rules of released levels are kept as the release shipped them:
// one generated module, which packaging/freeze-rules.ts builds. It applies, hashes and stores a registry of levels 1 to 6,
// in a cluster that still has 0.6.0 agents and in the logs and backups of any release. All other reducers are level 7's.

let loaded: FrozenRules | undefined;

/** Returns the rules of levels 1 to 6. They are evaluated on first use, because most agents never need them. */
export function frozenRules(): FrozenRules {
  return (loaded ??= loadRules(indexedMaps));
}
