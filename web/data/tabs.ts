import type { Picture, WatchedAnswer } from "#shared/contract/dashboard.ts";

// A browser has six connections to an agent for all its tabs. So the tabs that are shown share one stream, and hidden ones take no part.

/** Tabs that were loaded before and after an upgrade have nothing in common. */
const SHARED = `muster ${import.meta.url} `;
const STREAM = `${SHARED}stream`;
const WANTED = `${SHARED}wants `;

export type Message =
  /** To the tab that has the stream: what is wanted has changed, or a tab has come that knows nothing yet. */
  | { readonly type: "asked" }
  | { readonly type: "picture"; readonly picture: Picture }
  | { readonly type: "answer"; readonly answer: WatchedAnswer }
  | { readonly type: "news"; readonly topics: readonly string[] }
  /** The stream is broken, until one of the three above comes. */
  | { readonly type: "lost"; readonly since: number };

const channel = new BroadcastChannel(SHARED);

/** To all tabs, this one too. */
export function tell(message: Message): void {
  // oxlint-disable-next-line unicorn/require-post-message-target-origin -- a channel has but one origin
  channel.postMessage(message);
  channel.dispatchEvent(new MessageEvent("message", { data: message }));
}

export function hear(signal: AbortSignal, listener: (message: Message) => void): void {
  channel.addEventListener("message", ({ data }) => listener(data as Message), { signal });
}

/** Begins each time that this tab comes into view, with a signal for when it goes out of it. Answers with what ends that for good. */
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

/** Runs once no other tab has the stream, unless the signal comes first. */
export function inTurn(signal: AbortSignal, run: () => Promise<void>): void {
  navigator.locks
    .request(STREAM, { signal }, run)
    .catch((error: unknown) => signal.aborted || reportError(error));
}

/** A wish is a lock, because the browser takes that back from a tab that has crashed. */
export function want(url: string, signal: AbortSignal): void {
  const ask = (): void => tell({ type: "asked" });
  const hold = async (): Promise<void> => {
    ask();
    if (!signal.aborted) await new Promise((resolve) => signal.addEventListener("abort", resolve));
  };
  navigator.locks.request(WANTED + url, { mode: "shared" }, hold).then(ask, reportError);
}

/** The paths that any tab wants, in order. */
export async function allWanted(): Promise<string[]> {
  const { held = [] } = await navigator.locks.query();
  const urls = held.flatMap(({ name = "" }) => (name.startsWith(WANTED) ? [name.slice(WANTED.length)] : []));
  return [...new Set(urls)].toSorted();
}
