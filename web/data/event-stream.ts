import type { LiveSnapshot, WatchedResponse } from "#shared/contract/dashboard.ts";
import { patched, type Patch } from "#shared/contract/json-diff.ts";
import { nativeRequest } from "#shared/contract/native-request.ts";

import { ApiError, callApi, detectAppStage, send } from "./api-client.ts";
import { pollAgent } from "./polling.ts";
import { watchedPaths, onBroadcast, broadcast } from "./tab-coordination.ts";

/** Idle timeout of the event stream. The agent sends a heartbeat every five seconds. */
export const STREAM_IDLE_MS_MAX = 12_000;
/** The agent sends the first snapshot at once. */
const FIRST_SNAPSHOT_MS_MAX = 5000;
const RETRY_MS = 1000;

/** Reads the agent's event stream on behalf of all browser tabs, reconnecting on failure, until `signal` aborts. */
export async function runEventStream(signal: AbortSignal): Promise<void> {
  let since: number | null = null;
  while (!signal.aborted) {
    try {
      const onData = (): void => void (since = null);
      const end = await new StreamConnection(signal).read(onData);
      // If the agent responds to polls, a proxy is holding the events back.
      if (end === "stalled") await pollAgent(signal, onData);
    } catch (error) {
      if (signal.aborted) return;
      broadcast({ type: "lost", since: (since ??= Date.now()) });
      // A 503 may mean that the host has left its cluster, and a 403 that the user has become a deployer.
      if (error instanceof ApiError && [403, 503].includes(error.status)) await detectAppStage();
    }
    if (!signal.aborted) await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
  }
}

/** One event stream connection. Applies patches to cached values and broadcasts the results to all tabs. */
class StreamConnection {
  readonly #abort = new AbortController();
  readonly #signal: AbortSignal;
  readonly #responses = new Map<string, WatchedResponse>();
  #snapshot: LiveSnapshot | null = null;
  #id: string | null = null;
  /** The watched API paths last sent to the agent, as JSON. `#refused` holds those that it rejected. */
  #watched = "[]";
  #refused: readonly WatchedResponse[] = [];
  #watchUpdates = Promise.resolve();

  constructor(signal: AbortSignal) {
    this.#signal = AbortSignal.any([signal, this.#abort.signal]);
  }

  /** Reads the stream with `fetch`, because `EventSource` cannot send the session token header. */
  async read(onOpen: () => void): Promise<"ended" | "stalled"> {
    let hasStalled = false;
    const watch = (ms: number) =>
      setTimeout(() => {
        hasStalled = true;
        this.#abort.abort();
      }, ms);
    let timer = watch(FIRST_SNAPSHOT_MS_MAX);
    try {
      const { body } = await send(nativeRequest("GET /live"), { signal: this.#signal });
      const reader = body?.pipeThrough(new TextDecoderStream()).getReader();
      onOpen();
      broadcast({ type: "news", topics: ["all"] });
      onBroadcast(this.#signal, ({ type }) => type === "asked" && this.#replayToTabs());
      let rest = "";
      for (let chunk = await reader?.read(); chunk?.done === false; chunk = await reader?.read()) {
        const events = (rest + chunk.value).split("\n\n");
        rest = events.pop() ?? "";
        if (!this.#signal.aborted) for (const event of events) this.#handleEvent(event);
        clearTimeout(timer);
        timer = watch(this.#snapshot === null ? FIRST_SNAPSHOT_MS_MAX : STREAM_IDLE_MS_MAX);
      }
      return "ended";
    } catch (error) {
      if (hasStalled) return "stalled";
      throw error;
    } finally {
      clearTimeout(timer);
      this.#abort.abort();
    }
  }

  #handleEvent(event: string): void {
    const [, name, json = "{}"] = /^event: (\w+)\ndata: (.*)$/s.exec(event) ?? [];
    const data: unknown = JSON.parse(json);
    const { id, url, patch, topics } = data as { id: string; url: string; patch: Patch; topics: string[] };
    if (name === "picture" || name === "picture_patch") {
      this.#snapshot = (name === "picture" ? data : patched(this.#snapshot, patch)) as LiveSnapshot;
      broadcast({ type: "picture", picture: this.#snapshot });
    }
    if (name === "answer" || name === "answer_patch") {
      const response = (
        name === "answer" ? data : patched(this.#responses.get(url), patch)
      ) as WatchedResponse;
      this.#responses.set(url, response);
      broadcast({ type: "answer", response });
    }
    if (name === "unwatched") this.#responses.delete(url);
    if (name === "changed" || name === "beat")
      broadcast({ type: "news", topics: name === "beat" ? [] : topics });
    if (name === "stream") this.#id = id;
    // Recheck the watch list on every heartbeat, because a closing tab cannot unsubscribe.
    if (name === "stream" || name === "beat") this.#syncWatchList();
  }

  #replayToTabs(): void {
    if (this.#snapshot !== null) broadcast({ type: "picture", picture: this.#snapshot });
    for (const response of [...this.#refused, ...this.#responses.values()])
      broadcast({ type: "answer", response });
    this.#syncWatchList();
  }

  /** Sends the paths that the tabs watch to the agent, if they changed. At most one request is in flight. */
  #syncWatchList(): void {
    this.#watchUpdates = this.#watchUpdates
      .then(() => this.#sendWatchList())
      .catch(() => this.#abort.abort());
  }

  async #sendWatchList(): Promise<void> {
    const watch = await watchedPaths();
    if (this.#id === null || this.#signal.aborted || JSON.stringify(watch) === this.#watched) return;
    this.#watched = JSON.stringify(watch);
    const { refused } = await callApi("PUT /live/:id", { id: this.#id, body: { watch } });
    this.#refused = refused.map(({ url, message }) => ({ url, status: 400, body: { message } }));
    for (const response of this.#refused) broadcast({ type: "answer", response });
  }
}
