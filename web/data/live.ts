import type { Picture } from "#shared/contract/dashboard.ts";

import { Store, useStore } from "./store.ts";
import { keepReading, SILENCE_MS_MAX } from "./stream.ts";
import { hear, inTurn, tell, whileShown } from "./tabs.ts";

export const picture = new Store<Picture | null>(null);
/** Since when the agent has not answered; null: the picture is live. */
export const lostSince = new Store<number | null>(null);
/** Topics of the registry that have changed; none at each beat of the stream; `all` when anything may have been missed. */
export const news = new Store<readonly string[]>([]);

/** For what is shown only once there is one. */
export function usePicture(): Picture {
  return useStore(picture) as Picture;
}

/** Follows the agent's stream, whichever tab has it, until the answer is called. */
export function followLive(): () => void {
  const stop = whileShown((over) => {
    let silence: number | undefined;
    const lose = (since: number | null): void => {
      if ((since === null) !== (lostSince.value === null)) lostSince.set(since);
    };
    // The tab that has the stream may hang.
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
