import type { Diagnostics } from "#agent/ports/issues-and-diagnostics.ts";

/** Stub for host diagnostics that reports nothing. Log queries echo their parameters. */
export const DIAGNOSTICS_STUB: Diagnostics = {
  lags: async () => new Map(),
  logs: async (host, query) => ({ text: JSON.stringify({ host, ...query }), cursor: "1.0" }),
  keptOutputs: async () => [],
  examine: async () => [],
};
