import type { Inquiries } from "#agent/ports/issues.ts";

/** Of hosts that have nothing to tell. A log says what was asked for. */
export const NO_INQUIRIES: Inquiries = {
  lags: async () => new Map(),
  logs: async (host, wish) => ({ text: JSON.stringify({ host, ...wish }), cursor: "1.0" }),
  examine: async () => [],
};
