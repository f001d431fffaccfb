import type { Picture } from "#shared/contract/dashboard.ts";

import { findStage, NATIVE, Refused, send } from "./api.ts";
import { Store, useStore } from "./store.ts";

/** The agent sends a beat every five seconds. Milliseconds. */
const SILENCE_MS_MAX = 12_000;
const RETRY_MS = 1000;

export const picture = new Store<Picture | null>(null);
/** Since when the agent has not answered; null: the picture is live. */
export const lostSince = new Store<number | null>(null);
/** Topics of the registry that have changed; `beat` for each beat; `all` when anything may have been missed. */
export const news = new Store<readonly string[]>([]);

/** For what is shown only once there is one. */
export function usePicture(): Picture {
  return useStore(picture) as Picture;
}

/**
 * Follows the agent's stream until the answer is called. A hidden tab lets go of it: a browser has six connections for all tabs of one
 * agent.
 */
export function followLive(): () => void {
  let shown = new AbortController();
  const begin = (): void => {
    shown.abort();
    shown = new AbortController();
    if (!document.hidden || picture.value === null) void keepReading(shown.signal);
  };
  document.addEventListener("visibilitychange", begin);
  begin();
  return () => {
    document.removeEventListener("visibilitychange", begin);
    shown.abort();
    picture.set(null);
    lostSince.set(null);
  };
}

async function keepReading(over: AbortSignal): Promise<void> {
  while (!over.aborted) {
    try {
      await read(over);
    } catch (error) {
      if (over.aborted) return;
      lostSince.set(lostSince.value ?? Date.now());
      // The host may have left its cluster.
      if (error instanceof Refused && error.status === 503) await findStage();
    }
    await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
  }
}

/** By fetch, because an EventSource cannot send the session's token. */
async function read(over: AbortSignal): Promise<void> {
  const silent = new AbortController();
  const watch = () => setTimeout(() => silent.abort(), SILENCE_MS_MAX);
  let timer = watch();
  try {
    const { body } = await send("GET", `${NATIVE}/live`, undefined, AbortSignal.any([over, silent.signal]));
    const reader = body?.pipeThrough(new TextDecoderStream()).getReader();
    lostSince.set(null);
    news.set(["all"]);
    let rest = "";
    for (let piece = await reader?.read(); piece?.done === false; piece = await reader?.read()) {
      clearTimeout(timer);
      timer = watch();
      const events = (rest + piece.value).split("\n\n");
      rest = events.pop() ?? "";
      if (!over.aborted) events.forEach(take);
    }
  } finally {
    clearTimeout(timer);
  }
}

function take(event: string): void {
  const [, name, data = ""] = /^event: (\w+)\ndata: (.*)$/s.exec(event) ?? [];
  if (name === "picture") picture.set(JSON.parse(data) as Picture);
  if (name === "changed") news.set((JSON.parse(data) as { topics: string[] }).topics);
  if (name === "beat") news.set(["beat"]);
}
