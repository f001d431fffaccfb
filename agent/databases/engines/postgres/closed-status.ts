import type { ServerStatus } from "./control.ts";
import type { ClosedStandby } from "./guard/messages.ts";

/** Returns what a standby would say about itself if it accepted sessions. */
export function statusOfClosed(closed: ClosedStandby, version: string): ServerStatus {
  return {
    ...closed,
    version,
    isInRecovery: true,
    isReplayed: true,
    hasRequestedWal: true,
    isPaused: false,
    upstream: null,
    standbys: [],
    pendingRestart: [],
    connections: 0,
    transactions: 0,
    uptimeS: 0,
  };
}
