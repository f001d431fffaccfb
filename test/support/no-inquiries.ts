import type { Inquiries } from "#agent/ports/issues.ts";

/** Stub for host diagnostics that reports nothing. Log queries echo their parameters. */
export const NO_INQUIRIES: Inquiries = {
  lags: async () => new Map(),
  logs: async (host, wish) => ({ text: JSON.stringify({ host, ...wish }), cursor: "1.0" }),
  examine: async () => [],
};
