import type { FastifyRequest } from "fastify";

import { quotaKeyOf } from "#agent/api/auth/caller-network-origin.ts";
import type { IndexStamps } from "#agent/api/qualified-log-indexes.ts";
import { described, returnsText, Text } from "#agent/api/openapi/operation.ts";
import { AppError, isKind } from "#shared/errors/app-error.ts";
import { EVENT_STREAMS_MAX } from "#shared/lib/limits.ts";
import { FairShareLimiter } from "#shared/lib/fair-share-limiter.ts";
import { databaseChangedBy, storesDatabases } from "#shared/registry/queries/database-events.ts";

import { EVENT_STREAM_HEADERS, EventStream } from "./event-stream.ts";
import { EventLog } from "./event-log.ts";
import { ChangeFeed } from "./change-feed.ts";
import { READ_CLUSTER, defineRoutes, nativeRoutesIn } from "./route-access.ts";
import { recordName } from "./name-lookup.ts";

const KEEP_ALIVE_MS = 15_000;

const RECENT = 50;

/** GET events: every change of the registry after an index (`from`, or Last-Event-ID), as it is applied here. */
export const eventRoutes = defineRoutes("Diagnostics", (route, { registry, clock }, app) => {
  const agentRoute = nativeRoutesIn(app, "Agent");
  const streams = app.routeState(() => new Map<EventStream, FastifyRequest>());
  const slots = app.routeState(() => new FairShareLimiter(EVENT_STREAMS_MAX));
  const feed = app.routeState(startFeed);
  const eventLog = app.routeState((resources) => {
    const started = resources.use(new EventLog({ registry }));
    started.start();
    return started;
  });

  function startFeed(resources: AsyncDisposableStack): ChangeFeed {
    resources.defer(() => streams.keys().forEach((stream) => stream.end()));
    // Subscribed before the feed, so that a user who loses access does not receive that change either.
    resources.use(
      registry.onChange((changes) => {
        if (changes.some(({ topic }) => topic === "users" || topic === "loginTokens")) endForbidden();
      }),
    );
    const started = resources.use(new ChangeFeed({ registry }));
    started.start();
    // Subscribed after the feed, so that clients receive their `reset` first.
    resources.use(registry.onReset(() => endForbidden()));
    resources.use(started.onAdvance(() => streams.keys().forEach((stream) => stream.advance())));
    resources.use(
      clock.every(KEEP_ALIVE_MS, () => {
        endForbidden(); // End the streams whose login token has expired.
        for (const stream of streams.keys()) stream.keepAlive();
      }),
    );
    return started;
  }

  function recordChanges(after: number, limit: number) {
    const entries = feed.recent(after, limit);
    const described = eventLog.after((entries[0]?.index ?? Infinity) - 1);
    const texts = Map.groupBy(described, ({ index, topic, id }) => `${index} ${topic} ${id}`);
    return entries.flatMap(({ changes, ...when }) => {
      const database = databaseChangedBy(registry.state, changes);
      return changes.map((change) => ({
        ...when,
        ...change,
        ...(database !== null && storesDatabases(change.topic) && { database }),
        text:
          texts
            .get(`${when.index} ${change.topic} ${change.id}`)
            ?.map(({ text }) => text)
            .join("; ") ?? null,
      }));
    });
  }

  function endForbidden(): void {
    for (const [stream, request] of streams) {
      try {
        app.accessControl.reauthorize(request);
      } catch {
        stream.end();
      }
    }
  }

  route("GET /events/recent", { ...READ_CLUSTER, routine: "probe" })
    .describe(
      "listRecentEvents",
      "List the latest registry changes; `after` sets the log index to start after",
    )
    .handle(async ({ query }) => {
      const { after = 0, limit = RECENT } = query;
      const all = query.described
        ? eventLog.after(after).map(({ at, ...event }) => ({ ...event, at_ms: at }))
        : recordChanges(after, limit);
      const events = all
        .slice(-limit)
        .map((event) => ({ ...event, name: recordName(registry.state, event) }));
      return { index: feed.position, events };
    });

  agentRoute("GET /events", { ...READ_CLUSTER, routine: "stream" })
    .describe("streamEvents", "Stream registry changes", {
      query: { from: described(Text, "A log index or event ID to start after. Default: now.") },
      ...returnsText("text/event-stream"),
    })
    .about(`Server-Sent Events, each with JSON as its data:

- \`start\` \`{index}\`: changes after this index follow.
- \`changes\` \`{index, at_ms, changes: [{topic, op, id}]}\`: what one entry of the log changed; \`op\` is \`set\` or \`delete\`.
- \`reset\` \`{index}\`: earlier changes are no longer available. Read all data again with this \`min_index\`.`)
    .handle(async (request, reply) => {
      reply.headers(EVENT_STREAM_HEADERS);
      if (request.method === "HEAD") return reply.send();
      const out = reply.raw;
      // The client disconnected during authentication.
      if (out.closed) return reply.hijack();
      const release = slots.take(quotaKeyOf(request));
      if (release === null) throw new AppError("overloaded", { what: "the number of event streams" });
      const requested = request.headers["last-event-id"] ?? request.query.from ?? null;
      reply.hijack();
      out.writeHead(200, reply.getHeaders() as Record<string, string>);
      const stream = new EventStream({ feed, out, clock, history: app.history });
      streams.set(stream, request);
      const closed = new AbortController();
      out.on("close", () => {
        streams.delete(stream);
        release();
        stream.end();
        closed.abort();
      });
      out.on("error", () => out.destroy());
      stream.open();
      void begin(stream, requested === null ? "now" : positionOf(requested, app.history), closed.signal);
    });

  /** To stream events without gaps or repeats, awaits the client's log index, which may be ahead of this agent. */
  async function begin(stream: EventStream, from: Position | "now", signal: AbortSignal): Promise<void> {
    if (from === "now" || from === "unknown") return stream.begin(from);
    const timeoutMs = from.isStamped ? CATCH_UP_MS_MAX : AHEAD_MS_MAX;
    try {
      await registry.waitForIndex(from.index, { timeoutMs, signal });
    } catch (error) {
      // A disconnected client reconnects with its last position.
      if (from.isStamped || !isKind(error, "index_not_reached")) return stream.end();
      return stream.begin("unknown");
    }
    stream.begin(from.index);
  }
});

/** How long to wait for this agent to reach a client's event id. */
const CATCH_UP_MS_MAX = 60_000;
/** How long to wait to reach a client's unqualified log index, which may be from another cluster incarnation. */
const AHEAD_MS_MAX = 2000;

/** A client's stream position. `isStamped`: it names this cluster incarnation. `unknown`: it names another. */
type Position = { readonly index: number; readonly isStamped: boolean } | "unknown";

function positionOf(text: string, history: IndexStamps): Position {
  if (/^\d+$/.test(text)) return { index: Number(text), isStamped: false };
  const index = history.indexOf(text);
  return index === null ? "unknown" : { index, isStamped: true };
}
