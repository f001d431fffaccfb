import type { Picture, WatchedAnswer } from "#shared/contract/dashboard.ts";

// Browsers allow six connections per agent across all tabs, so visible tabs share one event stream and hidden tabs do
// not participate.

/** Prefix of channel and lock names. Includes the script URL, so that tabs running different versions share nothing. */
const SHARED = `muster ${import.meta.url} `;
const STREAM = `${SHARED}stream`;
const WANTED = `${SHARED}wants `;

export type Message =
  /** Sent to the tab that holds the event stream when the watched paths change or a new tab needs the current state. */
  | { readonly type: "asked" }
  | { readonly type: "picture"; readonly picture: Picture }
  | { readonly type: "answer"; readonly answer: WatchedAnswer }
  | { readonly type: "news"; readonly topics: readonly string[] }
  /** The event stream is disconnected until the next data message arrives. */
  | { readonly type: "lost"; readonly since: number };

const channel = new BroadcastChannel(SHARED);

/** Sends a message to all dashboard tabs, including this one. */
export function tell(message: Message): void {
  // oxlint-disable-next-line unicorn/require-post-message-target-origin -- a channel has but one origin
  channel.postMessage(message);
  channel.dispatchEvent(new MessageEvent("message", { data: message }));
}

export function hear(signal: AbortSignal, listener: (message: Message) => void): void {
  channel.addEventListener("message", ({ data }) => listener(data as Message), { signal });
}

/**
 * Calls `begin` whenever this tab becomes visible, with a signal that aborts when it is hidden. Returns a cleanup
 * function.
 */
export function whileShown(begin: (over: AbortSignal) => void): () => void {
  let shown = new AbortController();
  const look = (): void => {
    shown.abort();
    shown = new AbortController();
    if (!document.hidden) begin(shown.signal);
  };
  document.addEventListener("visibilitychange", look);
  look();
  return () => {
    document.removeEventListener("visibilitychange", look);
    shown.abort();
  };
}

/** Calls `run` once no other tab holds the event stream lock, unless `signal` aborts first. */
export function inTurn(signal: AbortSignal, run: () => Promise<void>): void {
  navigator.locks
    .request(STREAM, { signal }, run)
    .catch((error: unknown) => signal.aborted || reportError(error));
}

/** Registers interest in an API path by holding a shared Web Lock, which the browser releases if the tab crashes. */
export function want(url: string, signal: AbortSignal): void {
  const ask = (): void => tell({ type: "asked" });
  const hold = async (): Promise<void> => {
    ask();
    if (!signal.aborted) await new Promise((resolve) => signal.addEventListener("abort", resolve));
  };
  navigator.locks.request(WANTED + url, { mode: "shared" }, hold).then(ask, reportError);
}

/** Returns the sorted API paths that any tab is watching. */
export async function allWanted(): Promise<string[]> {
  const { held = [] } = await navigator.locks.query();
  const urls = held.flatMap(({ name = "" }) => (name.startsWith(WANTED) ? [name.slice(WANTED.length)] : []));
  return [...new Set(urls)].toSorted();
}
