import type { Picture, WatchedAnswer, Watching } from "#shared/contract/dashboard.ts";
import { patched, type Patch } from "#shared/contract/patch.ts";

import { call, findStage, NATIVE, path, Refused, send } from "./api.ts";
import { allWanted, hear, tell } from "./tabs.ts";

/** Idle timeout of the event stream. The agent sends a heartbeat every five seconds. */
export const SILENCE_MS_MAX = 12_000;
const RETRY_MS = 1000;

/** Reads the agent's event stream on behalf of all browser tabs, reconnecting on failure, until `signal` aborts. */
export async function keepReading(over: AbortSignal): Promise<void> {
  let since: number | null = null;
  while (!over.aborted) {
    try {
      await new Stream(over).read(() => (since = null));
    } catch (error) {
      if (over.aborted) return;
      tell({ type: "lost", since: (since ??= Date.now()) });
      // A 503 may mean that the host has left its cluster.
      if (error instanceof Refused && error.status === 503) await findStage();
    }
    if (!over.aborted) await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
  }
}

/**
 * One event stream connection. Applies incoming patches to cached values and broadcasts the full values to all tabs.
 */
class Stream {
  readonly #broken = new AbortController();
  readonly #over: AbortSignal;
  readonly #answers = new Map<string, WatchedAnswer>();
  #picture: Picture | null = null;
  #id: string | null = null;
  /** The watch list last sent to the agent, as JSON. `#refused` holds the paths that it rejected. */
  #watched = "[]";
  #refused: readonly WatchedAnswer[] = [];
  #wishing = Promise.resolve();

  constructor(over: AbortSignal) {
    this.#over = AbortSignal.any([over, this.#broken.signal]);
  }

  /** Reads the stream with `fetch`, because `EventSource` cannot send the session token header. */
  async read(opened: () => void): Promise<void> {
    const watch = () => setTimeout(() => this.#broken.abort(), SILENCE_MS_MAX);
    let timer = watch();
    try {
      const { body } = await send("GET", `${NATIVE}/live`, undefined, this.#over);
      const reader = body?.pipeThrough(new TextDecoderStream()).getReader();
      opened();
      tell({ type: "news", topics: ["all"] });
      hear(this.#over, ({ type }) => type === "asked" && this.#answerTabs());
      let rest = "";
      for (let piece = await reader?.read(); piece?.done === false; piece = await reader?.read()) {
        clearTimeout(timer);
        timer = watch();
        const events = (rest + piece.value).split("\n\n");
        rest = events.pop() ?? "";
        if (!this.#over.aborted) for (const event of events) this.#take(event);
      }
    } finally {
      clearTimeout(timer);
      this.#broken.abort();
    }
  }

  #take(event: string): void {
    const [, name, json = "{}"] = /^event: (\w+)\ndata: (.*)$/s.exec(event) ?? [];
    const data: unknown = JSON.parse(json);
    const { id, url, patch, topics } = data as { id: string; url: string; patch: Patch; topics: string[] };
    if (name === "picture" || name === "picture_patch") {
      this.#picture = (name === "picture" ? data : patched(this.#picture, patch)) as Picture;
      tell({ type: "picture", picture: this.#picture });
    }
    if (name === "answer" || name === "answer_patch") {
      const answer = (name === "answer" ? data : patched(this.#answers.get(url), patch)) as WatchedAnswer;
      this.#answers.set(url, answer);
      tell({ type: "answer", answer });
    }
    if (name === "unwatched") this.#answers.delete(url);
    if (name === "changed" || name === "beat") tell({ type: "news", topics: name === "beat" ? [] : topics });
    if (name === "stream") this.#id = id;
    // Recheck the watch list on every heartbeat, because a closing tab cannot unsubscribe.
    if (name === "stream" || name === "beat") this.#wish();
  }

  #answerTabs(): void {
    if (this.#picture !== null) tell({ type: "picture", picture: this.#picture });
    for (const answer of [...this.#refused, ...this.#answers.values()]) tell({ type: "answer", answer });
    this.#wish();
  }

  /** Sends the paths that the tabs watch to the agent, if they changed. At most one request is in flight. */
  #wish(): void {
    this.#wishing = this.#wishing.then(() => this.#sendWish()).catch(() => this.#broken.abort());
  }

  async #sendWish(): Promise<void> {
    const watch = await allWanted();
    if (this.#id === null || this.#over.aborted || JSON.stringify(watch) === this.#watched) return;
    this.#watched = JSON.stringify(watch);
    const { refused } = await call<Watching>("PUT", NATIVE + path`/live/${this.#id}`, { watch });
    this.#refused = refused.map(({ url, message }) => ({ url, status: 400, body: { message } }));
    for (const answer of this.#refused) tell({ type: "answer", answer });
  }
}
