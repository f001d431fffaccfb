import { useEffect, useState } from "preact/hooks";

import { call, messageOf } from "./api.ts";
import { news } from "./live.ts";

/** Both null: there is no answer yet. After a failure the last value stays. */
export interface Read<T> {
  readonly value: T | null;
  readonly error: string | null;
}

/** What databases are made of. Hosts are asked for lag and sizes, of which no event tells: so with each beat, too. */
export const DATABASES = ["replicaSets", "masters", "configVersions", "jobs", "beat"];

/** Reads a path, and again whenever the stream tells of one of these topics. One request is under way at a time. */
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
        const next = await call<T>("GET", url).then(
          (value) => ({ value, error: null }),
          (error: unknown) => ({ error: messageOf(error) }),
        );
        state.hasFailed = next.error !== null;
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
