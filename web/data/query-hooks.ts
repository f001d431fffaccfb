import { useEffect, useState } from "preact/hooks";

import type { NativeRequest, ResponseOf } from "#shared/contract/native-request.ts";
import type { NativeEndpoint } from "#shared/contract/native-routes.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { call, toApiError, ApiError, type ErrorBody } from "./api-client.ts";
import { changedTopics } from "./live-state.ts";
import { onBroadcast, watchPath, whileVisible } from "./tab-coordination.ts";

/** The state of an API query. Both fields are null while loading; after a failure, `value` keeps the last result. */
export interface QueryResult<T> {
  readonly value: T | null;
  readonly error: string | null;
}

type ReadEndpoint = Extract<NativeEndpoint, `GET ${string}`>;

export function useWatched<E extends ReadEndpoint>(
  request: NativeRequest<E> | null,
): QueryResult<ResponseOf<E>> {
  return useWatchedAt(request?.path ?? null);
}

export function useQuery<E extends ReadEndpoint>(
  request: NativeRequest<E> | null,
  topics: readonly string[],
): QueryResult<ResponseOf<E>> {
  return useQueryAt(request?.path ?? null, topics);
}

/**
 * Subscribes, over the event stream, to an API path whose response changes independently of the registry. The agent
 * decides which paths can be watched and when it polls them.
 */
export function useWatchedAt<T>(url: string | null): QueryResult<T> {
  const [result, update] = useResultOf<T>(url);
  useEffect(() => {
    if (url === null) return undefined;
    return whileVisible((signal) => {
      onBroadcast(signal, (message) => {
        if (message.type !== "answer" || message.response.url !== url) return;
        const { status, body } = message.response;
        if (status === 200) update({ value: body as T, error: null });
        else update({ error: toApiError(status, body as ErrorBody).message });
      });
      watchPath(url, signal);
    });
  }, [url]);
  return result;
}

/**
 * Fetches an API path and refetches it when one of `topics` changes. After a transient failure, retries on the next
 * stream heartbeat or change. At most one request is in flight.
 */
export function useQueryAt<T>(url: string | null, topics: readonly string[]): QueryResult<T> {
  const [result, update] = useResultOf<T>(url);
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
        const next = await call<T>({ method: "GET", path: url }).then(
          (value) => ({ value, error: null }),
          (error: unknown) => {
            state.hasFailed = error instanceof ApiError && (error.status === 0 || error.status >= 500);
            return { error: errorMessage(error) };
          },
        );
        if (!state.isOver) update(next);
      }
      state.isBusy = false;
    };
    void load();
    const stop = changedTopics.listen(() => {
      if (state.hasFailed || changedTopics.value.some((topic) => topic === "all" || topics.includes(topic)))
        void load();
    });
    return () => {
      state.isOver = true;
      stop();
    };
  }, [url]);
  return result;
}

/** Holds the API query result for the current URL. A result for an earlier URL is never returned. */
function useResultOf<T>(url: string | null) {
  const loading: QueryResult<T> = { value: null, error: null };
  const [stored, setStored] = useState({ url, ...loading });
  const update = (next: QueryResult<T> | { readonly error: string }): void =>
    setStored((last) => ({ url, value: last.url === url ? last.value : null, ...next }));
  const result: QueryResult<T> = stored.url === url ? stored : loading;
  return [result, update] as const;
}
