import { quotaKeyOf } from "#agent/api/auth/caller-network-origin.ts";
import type { Watching } from "#shared/contract/dashboard.ts";
import { WATCHED_RESPONSES_MAX, WATCHES_MAX } from "#shared/lib/limits.ts";
import { FairShareLimiter } from "#shared/lib/fair-share-limiter.ts";

import type { StreamClient } from "./live-stream-subscriber.ts";
import { UrlWatch, type WatchDeps } from "./watched-url-refresher.ts";
import { refreshTriggersOf, type RefreshTriggers } from "./watchable-urls.ts";

/** Tracks which clients watch which URLs. A URL is refreshed only while it has subscribers. */
export class WatchSubscriptions {
  readonly #deps: WatchDeps;
  readonly #notify: (clients: Iterable<StreamClient>) => void;
  /** The active URL watches, keyed by user role and URL. */
  readonly #all = new Map<string, { readonly watch: UrlWatch; readonly release: () => void }>();
  readonly #slots = new FairShareLimiter(WATCHED_RESPONSES_MAX);

  constructor(deps: WatchDeps, notify: (clients: Iterable<StreamClient>) => void) {
    this.#deps = deps;
    this.#notify = notify;
  }

  /** Replaces the client's watched URLs and returns the rejected ones. */
  set(client: StreamClient, urls: readonly string[]): Watching["refused"] {
    const desired = new Set(urls);
    for (const url of client.watched.keys()) if (!desired.has(url)) this.#unsubscribe(client, url);
    return [...desired].flatMap((url) => {
      const message = client.watched.has(url) ? null : this.#subscribe(client, url);
      return message === null ? [] : [{ url, message }];
    });
  }

  invalidate(isAffected: (triggers: RefreshTriggers) => boolean): void {
    for (const { watch } of this.#all.values()) if (isAffected(watch.triggers)) watch.invalidate();
  }

  /** Returns the reason for rejecting the subscription, or null on success. */
  #subscribe(client: StreamClient, url: string): string | null {
    const triggers = refreshTriggersOf(url);
    if (triggers === null) return "live updates are not available for this path";
    if (client.watched.size >= WATCHES_MAX)
      return `at most ${WATCHES_MAX} paths can be watched at a time; close some dashboard tabs`;
    let watch = this.#all.get(keyOf(client, url))?.watch;
    const isNew = watch === undefined;
    if (watch === undefined) {
      const release = this.#slots.take(quotaKeyOf(client.request));
      if (release === null)
        return "this agent has reached its limit of watched paths; open the dashboard on another host";
      const created: UrlWatch = new UrlWatch(this.#deps, {
        url,
        triggers,
        onVersion: () => this.#notify(created.clients),
      });
      this.#all.set(keyOf(client, url), { watch: created, release });
      watch = created;
    }
    watch.clients.add(client);
    client.watched.set(url, watch);
    if (isNew) watch.invalidate();
    return null;
  }

  #unsubscribe(client: StreamClient, url: string): void {
    client.watched.delete(url);
    const known = this.#all.get(keyOf(client, url));
    known?.watch.clients.delete(client);
    if (known === undefined || known.watch.clients.size > 0) return;
    known.watch[Symbol.dispose]();
    known.release();
    this.#all.delete(keyOf(client, url));
  }
}

function keyOf({ user }: StreamClient, url: string): string {
  const isPersonal = user.role === "admin" && refreshTriggersOf(url)?.hasSecret === true;
  return `${user.role} ${url} ${isPersonal ? user.name : ""}`;
}
