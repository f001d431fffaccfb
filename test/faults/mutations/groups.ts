import { BACKUPS } from "./backups.ts";
import { CONSENSUS } from "./consensus.ts";
import { DURABILITY } from "./durability.ts";
import type { MutationGroup } from "./mutation.ts";

export const MUTATION_GROUPS: readonly MutationGroup[] = [BACKUPS, DURABILITY, CONSENSUS];
