import type { LiveSnapshot, WatchedResponse } from "#shared/contract/dashboard.ts";

// Browsers allow six connections per agent across all tabs, so visible tabs share one event stream and hidden tabs do
// not participate.

/** Prefix of channel and lock names. Includes the script URL, so that tabs running different versions share nothing. */
const NAMESPACE = `muster ${import.meta.url} `;
const STREAM_LOCK = `${NAMESPACE}stream`;
const WATCH_LOCK_PREFIX = `${NAMESPACE}wants `;

export type TabMessage =
  /** Sent to the tab that holds the event stream when the watched paths change or a new tab needs the current state. */
  | { readonly type: "asked" }
  | { readonly type: "picture"; readonly picture: LiveSnapshot }
  | { readonly type: "answer"; readonly response: WatchedResponse }
  | { readonly type: "news"; readonly topics: readonly string[] }
  /** The event stream is disconnected until the next data message arrives. */
  | { readonly type: "lost"; readonly since: number };

const channel = new BroadcastChannel(NAMESPACE);

/** Sends a message to all dashboard tabs, including this one. */
export function broadcast(message: TabMessage): void {
  // oxlint-disable-next-line unicorn/require-post-message-target-origin -- a channel has but one origin
  channel.postMessage(message);
  channel.dispatchEvent(new MessageEvent("message", { data: message }));
}

export function onBroadcast(signal: AbortSignal, listener: (message: TabMessage) => void): void {
  channel.addEventListener("message", ({ data }) => listener(data as TabMessage), { signal });
}

/** Calls `begin` each time this tab becomes visible, with a signal that aborts when the tab is hidden. */
export function whileVisible(begin: (signal: AbortSignal) => void): () => void {
  let visibility = new AbortController();
  const onVisibilityChange = (): void => {
    visibility.abort();
    visibility = new AbortController();
    if (!document.hidden) begin(visibility.signal);
  };
  document.addEventListener("visibilitychange", onVisibilityChange);
  onVisibilityChange();
  return () => {
    document.removeEventListener("visibilitychange", onVisibilityChange);
    visibility.abort();
  };
}

export function withStreamLock(signal: AbortSignal, run: () => Promise<void>): void {
  navigator.locks
    .request(STREAM_LOCK, { signal }, run)
    .catch((error: unknown) => signal.aborted || reportError(error));
}

/** Registers interest in an API path by holding a shared Web Lock, which the browser releases if the tab crashes. */
export function watchPath(url: string, signal: AbortSignal): void {
  const requestSync = (): void => broadcast({ type: "asked" });
  const hold = async (): Promise<void> => {
    requestSync();
    if (!signal.aborted) await new Promise((resolve) => signal.addEventListener("abort", resolve));
  };
  navigator.locks.request(WATCH_LOCK_PREFIX + url, { mode: "shared" }, hold).then(requestSync, reportError);
}

/** Returns the sorted API paths that any tab is watching. */
export async function watchedPaths(): Promise<string[]> {
  const { held = [] } = await navigator.locks.query();
  const urls = held.flatMap(({ name = "" }) =>
    name.startsWith(WATCH_LOCK_PREFIX) ? [name.slice(WATCH_LOCK_PREFIX.length)] : [],
  );
  return [...new Set(urls)].toSorted();
}
