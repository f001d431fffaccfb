import type { LiveSnapshot } from "#shared/contract/dashboard.ts";

import { Store, useStore } from "./observable-store.ts";
import { runEventStream, STREAM_IDLE_MS_MAX } from "./event-stream.ts";
import { onBroadcast, withStreamLock, broadcast, whileVisible } from "./tab-coordination.ts";

export const liveSnapshot = new Store<LiveSnapshot | null>(null);
/** When the agent stopped responding, or null while the dashboard is live. */
export const disconnectedSince = new Store<number | null>(null);
/** Registry topics that changed. Empty on each stream heartbeat; `all` if updates may have been missed. */
export const changedTopics = new Store<readonly string[]>([]);

/** Returns the live cluster snapshot. Only for components rendered after the first snapshot has arrived. */
export function useSnapshot(): LiveSnapshot {
  return useStore(liveSnapshot) as LiveSnapshot;
}

/** Subscribes to the agent's event stream, whichever browser tab holds it. Returns a function that unsubscribes. */
export function followLive(): () => void {
  const stop = whileVisible((signal) => {
    let idleTimer: number | undefined;
    const setDisconnected = (since: number | null): void => {
      if ((since === null) !== (disconnectedSince.value === null)) disconnectedSince.set(since);
    };
    // Time out locally too, because the browser tab that holds the event stream may hang.
    const resetIdleTimer = (): void => {
      const since = Date.now();
      clearTimeout(idleTimer);
      idleTimer = window.setTimeout(() => signal.aborted || setDisconnected(since), 2 * STREAM_IDLE_MS_MAX);
    };
    onBroadcast(signal, (message) => {
      if (message.type === "asked") return;
      resetIdleTimer();
      setDisconnected(message.type === "lost" ? message.since : null);
      if (message.type === "picture") liveSnapshot.set(message.picture);
      if (message.type === "news") changedTopics.set(message.topics);
    });
    resetIdleTimer();
    changedTopics.set(["all"]);
    broadcast({ type: "asked" });
    withStreamLock(signal, () => runEventStream(signal));
  });
  return () => {
    stop();
    liveSnapshot.set(null);
    disconnectedSince.set(null);
  };
}
