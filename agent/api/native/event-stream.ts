import type { ServerResponse } from "node:http";

import type { IndexStamps } from "#agent/api/qualified-log-indexes.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { ChangesEvent, PositionEvent } from "#shared/contract/native-api.ts";

import type { ChangeFeed } from "./change-feed.ts";

/** The headers of a Server-Sent Events response. The second stops nginx from holding events back in its buffer. */
export const EVENT_STREAM_HEADERS = {
  "content-type": "text/event-stream",
  "x-accel-buffering": "no",
} as const;

/** Reconnect delay sent to Server-Sent Events clients. */
const RETRY_MS = 1000;
/** Time for an ended stream to flush before its connection is destroyed. */
const LINGER_MS = 5000;

/**
 * Streams the change feed to one client as Server-Sent Events (WHATWG HTML, section 9.2), with backpressure. A client
 * that falls behind the feed's buffer gets `reset` and is disconnected.
 */
export class EventStream {
  readonly #feed: ChangeFeed;
  readonly #out: ServerResponse;
  readonly #clock: Clock;
  readonly #history: Pick<IndexStamps, "stamp">;
  #position = 0;
  /** The change feed's count of registry resets when this stream began; null before that. */
  #resets: number | null = null;
  #blocked = false;
  #ended = false;

  constructor(deps: {
    readonly feed: ChangeFeed;
    readonly out: ServerResponse;
    readonly clock: Clock;
    readonly history: Pick<IndexStamps, "stamp">;
  }) {
    this.#feed = deps.feed;
    this.#out = deps.out;
    this.#clock = deps.clock;
    this.#history = deps.history;
  }

  /** Opens the stream. Events may start later, once this agent has caught up with the client's position. */
  open(): void {
    this.#out.write(`retry: ${RETRY_MS}\n\n`);
    this.#out.on("drain", () => {
      this.#blocked = false;
      this.advance();
    });
  }

  /**
   * Sends the start position, then the changes after it. `after` is a locally applied index, `now`, or `unknown`, which
   * starts from now with a `reset` event.
   */
  begin(after: number | "now" | "unknown"): void {
    if (this.#ended) return;
    this.#resets = this.#feed.resets;
    const known = typeof after === "number" && this.#feed.next(after) !== null;
    this.#position = known ? after : this.#feed.position;
    this.#write(known || after === "now" ? "start" : "reset", this.#position, { index: this.#position });
    this.advance();
  }

  /** Writes new events until the connection blocks. */
  advance(): void {
    while (!this.#ended && this.#resets !== null) {
      if (this.#resets !== this.#feed.resets) return this.#reset();
      const batch = this.#feed.next(this.#position);
      if (batch === null) return this.#reset();
      if (batch === undefined || this.#blocked) return;
      this.#position = batch.index;
      this.#write("changes", batch.index, batch);
    }
  }

  /** Sends an SSE comment so that clients and proxies do not time out an idle connection. */
  keepAlive(): void {
    if (!this.#ended && !this.#blocked) this.#out.write(": alive\n\n");
  }

  end(): void {
    if (this.#ended) return;
    this.#ended = true;
    this.#out.end();
    void this.#destroyAfterLinger();
  }

  async #destroyAfterLinger(): Promise<void> {
    await this.#clock.sleep(LINGER_MS);
    // If the response finished in time, the connection may already serve another request.
    if (!this.#out.writableFinished) this.#out.destroy();
  }

  /** Sends `reset` to a client that missed events or is too slow; it must reload its state and reconnect. */
  #reset(): void {
    const position = this.#feed.position;
    this.#write("reset", position, { index: position });
    this.end();
  }

  #write(event: string, index: number, data: ChangesEvent | PositionEvent): void {
    const id = this.#history.stamp(index) ?? index;
    if (!this.#out.write(`event: ${event}\nid: ${id}\ndata: ${JSON.stringify(data)}\n\n`))
      this.#blocked = true;
  }
}
