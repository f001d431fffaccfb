import type { Picture } from "#shared/contract/dashboard.ts";

import { Store, useStore } from "./store.ts";
import { keepReading, SILENCE_MS_MAX } from "./stream.ts";
import { hear, inTurn, tell, whileShown } from "./tabs.ts";

export const picture = new Store<Picture | null>(null);
/** When the agent stopped responding, or null while the dashboard is live. */
export const lostSince = new Store<number | null>(null);
/** Registry topics that changed. Empty on each stream heartbeat; `all` if updates may have been missed. */
export const news = new Store<readonly string[]>([]);

/** Returns the live cluster snapshot. Only for components rendered after the first snapshot has arrived. */
export function usePicture(): Picture {
  return useStore(picture) as Picture;
}

/** Subscribes to the agent's event stream, whichever browser tab holds it. Returns a function that unsubscribes. */
export function followLive(): () => void {
  const stop = whileShown((over) => {
    let silence: number | undefined;
    const lose = (since: number | null): void => {
      if ((since === null) !== (lostSince.value === null)) lostSince.set(since);
    };
    // Time out locally too, because the browser tab that holds the event stream may hang.
    const awaitMore = (): void => {
      const since = Date.now();
      clearTimeout(silence);
      silence = window.setTimeout(() => over.aborted || lose(since), 2 * SILENCE_MS_MAX);
    };
    hear(over, (message) => {
      if (message.type === "asked") return;
      awaitMore();
      lose(message.type === "lost" ? message.since : null);
      if (message.type === "picture") picture.set(message.picture);
      if (message.type === "news") news.set(message.topics);
    });
    awaitMore();
    news.set(["all"]);
    tell({ type: "asked" });
    inTurn(over, () => keepReading(over));
  });
  return () => {
    stop();
    picture.set(null);
    lostSince.set(null);
  };
}
