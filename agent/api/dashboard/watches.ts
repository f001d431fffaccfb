import { holderOf } from "#agent/api/callers.ts";
import type { Watching } from "#shared/contract/dashboard.ts";
import { WATCHED_ANSWERS_MAX, WATCHES_MAX } from "#shared/lib/limits.ts";
import { Shares } from "#shared/lib/shares.ts";

import type { Reader } from "./reader.ts";
import { Watch, type WatchDeps } from "./watch.ts";
import { occasionsOf, type Occasions } from "./watchable.ts";

/** Tracks which clients watch which URLs. A URL is refreshed only while it has subscribers. */
export class Watches {
  readonly #deps: WatchDeps;
  readonly #tell: (readers: Iterable<Reader>) => void;
  /** Keyed by role and URL. */
  readonly #all = new Map<string, { readonly watch: Watch; readonly release: () => void }>();
  readonly #places = new Shares(WATCHED_ANSWERS_MAX);

  /** @param notify Called with the clients that have pending updates. */
  constructor(deps: WatchDeps, tell: (readers: Iterable<Reader>) => void) {
    this.#deps = deps;
    this.#tell = tell;
  }

  /** Replaces the client's watched URLs and returns the rejected ones. */
  set(reader: Reader, urls: readonly string[]): Watching["refused"] {
    const wanted = new Set(urls);
    for (const url of reader.watched.keys()) if (!wanted.has(url)) this.#leave(reader, url);
    return [...wanted].flatMap((url) => {
      const message = reader.watched.has(url) ? null : this.#join(reader, url);
      return message === null ? [] : [{ url, message }];
    });
  }

  stir(isMeant: (occasions: Occasions) => boolean): void {
    for (const { watch } of this.#all.values()) if (isMeant(watch.occasions)) watch.stir();
  }

  /** Returns the reason for rejecting the subscription, or null on success. */
  #join(reader: Reader, url: string): string | null {
    const occasions = occasionsOf(url);
    if (occasions === null) return "this cannot be watched";
    if (reader.watched.size >= WATCHES_MAX) return "too much is watched at once; close some pages";
    let watch = this.#all.get(keyOf(reader, url))?.watch;
    const isNew = watch === undefined;
    if (watch === undefined) {
      const release = this.#places.take(holderOf(reader.request));
      if (release === null) return "this agent watches too much already; try another one";
      const made: Watch = new Watch(this.#deps, { url, occasions, tell: () => this.#tell(made.readers) });
      this.#all.set(keyOf(reader, url), { watch: made, release });
      watch = made;
    }
    watch.readers.add(reader);
    reader.watched.set(url, watch);
    if (isNew) watch.stir();
    return null;
  }

  #leave(reader: Reader, url: string): void {
    reader.watched.delete(url);
    const known = this.#all.get(keyOf(reader, url));
    known?.watch.readers.delete(reader);
    if (known === undefined || known.watch.readers.size > 0) return;
    known.watch[Symbol.dispose]();
    known.release();
    this.#all.delete(keyOf(reader, url));
  }
}

function keyOf({ user }: Reader, url: string): string {
  const isPersonal = user.role === "admin" && occasionsOf(url)?.hasSecret === true;
  return `${user.role} ${url} ${isPersonal ? user.name : ""}`;
}
