import type { WatchedResponse } from "#shared/contract/dashboard.ts";
import { nativeRequest } from "#shared/contract/native-request.ts";
import { errorMessage } from "#shared/lib/error-message.ts";

import { ApiError, call, sendRequest } from "./api-client.ts";
import { broadcast, onBroadcast, watchedPaths } from "./tab-coordination.ts";

const POLL_INTERVAL_MS = 2000;
const SNAPSHOT_MS_MAX = 5000;
/** Polling ends after five minutes, so that the event stream is tried again. */
const POLLS_MAX = 150;

/** Stands in for a stalled event stream, and broadcasts the same messages. Rejects if the agent does not respond. */
export async function pollAgent(signal: AbortSignal, onData: () => void): Promise<void> {
  const ended = new AbortController();
  const active = AbortSignal.any([signal, ended.signal]);
  /** A watched path that waits for a slow host must not delay the others, nor be requested twice at a time. */
  const pending = new Set<string>();
  const refresh = async (url: string): Promise<void> => {
    pending.add(url);
    const response = await fetchWatched(url);
    pending.delete(url);
    if (!active.aborted && response.status !== 0) broadcast({ type: "answer", response });
  };
  const refreshWatched = async (): Promise<void> => {
    for (const url of await watchedPaths()) if (!pending.has(url)) void refresh(url);
  };
  onBroadcast(active, ({ type }) => type === "asked" && void refreshWatched());
  try {
    let lastIndex: number | null = null;
    for (let polls = 0; polls < POLLS_MAX && !signal.aborted; polls += 1) {
      const deadline = AbortSignal.any([signal, AbortSignal.timeout(SNAPSHOT_MS_MAX)]);
      const { picture, index } = await sendRequest(nativeRequest("GET /live-snapshot"), { signal: deadline });
      onData();
      broadcast({ type: "picture", picture });
      broadcast({ type: "news", topics: index === lastIndex ? [] : ["all"] });
      lastIndex = index;
      await refreshWatched();
      await new Promise((resolve) => setTimeout(resolve, POLL_INTERVAL_MS));
    }
  } finally {
    ended.abort();
  }
}

async function fetchWatched(url: string): Promise<WatchedResponse> {
  try {
    return { url, status: 200, body: await call({ method: "GET", path: url }) };
  } catch (error) {
    return {
      url,
      status: error instanceof ApiError ? error.status : 0,
      body: { message: errorMessage(error) },
    };
  }
}
