import { useEffect, useState } from "preact/hooks";

import { call, messageOf, refusalOf, Refused, type ErrorBody } from "./api.ts";
import { news } from "./live.ts";
import { hear, want, whileShown } from "./tabs.ts";

/** The state of an API query. Both fields are null while loading; after a failure, `value` keeps the last result. */
export interface Read<T> {
  readonly value: T | null;
  readonly error: string | null;
}

/**
 * Subscribes, over the event stream, to an API path whose response changes independently of the registry. The agent
 * decides which paths can be watched and when it polls them.
 */
export function useWatched<T>(url: string | null): Read<T> {
  const [read, setRead] = useState<Read<T> & { url: string | null }>({ url, value: null, error: null });
  useEffect(() => {
    if (url === null) return undefined;
    return whileShown((over) => {
      hear(over, (message) => {
        if (message.type !== "answer" || message.answer.url !== url) return;
        const { status, body } = message.answer;
        const next =
          status === 200
            ? { value: body as T, error: null }
            : { error: refusalOf(status, body as ErrorBody).message };
        setRead((last) => ({ url, value: last.url === url ? last.value : null, ...next }));
      });
      want(url, over);
    });
  }, [url]);
  return read.url === url ? read : { value: null, error: null };
}

/**
 * Fetches an API path and refetches it when one of `topics` changes. After a transient failure, retries on the next
 * stream heartbeat or change. At most one request is in flight.
 */
export function useRead<T>(url: string | null, topics: readonly string[]): Read<T> {
  const [read, setRead] = useState<Read<T> & { url: string | null }>({ url, value: null, error: null });
  useEffect(() => {
    if (url === null) return undefined;
    const state = { isOver: false, isBusy: false, isStale: false, hasFailed: false };
    const load = async (): Promise<void> => {
      state.isStale = true;
      if (state.isBusy) return;
      state.isBusy = true;
      while (state.isStale && !state.isOver) {
        state.isStale = false;
        state.hasFailed = false;
        const next = await call<T>("GET", url).then(
          (value) => ({ value, error: null }),
          (error: unknown) => {
            state.hasFailed = error instanceof Refused && (error.status === 0 || error.status >= 500);
            return { error: messageOf(error) };
          },
        );
        if (!state.isOver) setRead((last) => ({ url, value: last.url === url ? last.value : null, ...next }));
      }
      state.isBusy = false;
    };
    void load();
    const stop = news.listen(() => {
      if (state.hasFailed || news.value.some((topic) => topic === "all" || topics.includes(topic)))
        void load();
    });
    return () => {
      state.isOver = true;
      stop();
    };
  }, [url]);
  return read.url === url ? read : { value: null, error: null };
}
