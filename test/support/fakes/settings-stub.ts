import { parseAssignment } from "#agent/config/parse-assignment.ts";
import type { ClusterSettings } from "#agent/ports/settings.ts";

/** Hosts that accept every well-formed setting and report none. */
export const SETTINGS_STUB: ClusterSettings = {
  parse: parseAssignment,
  validate: async () => [],
  describe: async () => ({ settings: [], problems: [] }),
};
