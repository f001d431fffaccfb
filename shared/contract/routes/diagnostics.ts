import { Type } from "typebox";

import { AuditList, AuditQuery } from "#shared/contract/audit.ts";
import {
  Curves,
  GroupMetrics,
  HostChanges,
  PolledSnapshot,
  RoundTrips,
  Sizes,
  Watching,
  WatchRequest,
} from "#shared/contract/dashboard.ts";
import {
  Findings,
  IssueList,
  LogPiece,
  LogQuery,
  Overview,
  RecentEvents,
} from "#shared/contract/issues-and-diagnostics.ts";
import { NotificationTest } from "#shared/contract/notifications.ts";
import { EVENT_QUEUE_MAX } from "#shared/lib/limits.ts";

import { HostParams } from "./hosts.ts";

const LogParams = Type.Object({ name: Type.String({ minLength: 1, maxLength: 256 }) });
/** A log index, or an event id: an index prefixed with the cluster id and incarnation. */
const PositionText = Type.String({
  minLength: 1,
  maxLength: 128,
  pattern: String.raw`^([\x21-\x7e]+-)?\d{1,15}$`,
});
const EventsQuery = Type.Object({ from: Type.Optional(PositionText) });
const RecentEventsQuery = Type.Object({
  after: Type.Optional(Type.Integer({ minimum: 0 })),
  limit: Type.Optional(Type.Integer({ minimum: 1, maximum: EVENT_QUEUE_MAX })),
  described: Type.Optional(
    Type.Boolean({
      description: "List only what happened to users' objects, with one event for each `text`. Since 0.6.0.",
    }),
  ),
});
/** The Last-Event-ID header, sent by a reconnecting EventSource. */
const EventsHeaders = Type.Object({ "last-event-id": Type.Optional(PositionText) });

/** The native routes for issues, logs, events, metrics and the dashboard. */
export const DIAGNOSTIC_ROUTES = {
  "GET /issues": { response: { 200: IssueList } },
  "GET /overview": { response: { 200: Overview } },
  "GET /doctor": { response: { 200: Findings } },
  "POST /notifications/test": { response: { 200: NotificationTest } },
  "GET /logs/:name": { params: LogParams, querystring: LogQuery, response: { 200: LogPiece } },
  "GET /audit": { querystring: AuditQuery, response: { 200: AuditList } },
  "GET /events/recent": { querystring: RecentEventsQuery, response: { 200: RecentEvents } },
  "GET /events": { querystring: EventsQuery, headers: EventsHeaders },
  "GET /metrics": {},
  "GET /hosts/:name/curves": { params: HostParams, response: { 200: Curves } },
  "GET /hosts/:name/changes": { params: HostParams, response: { 200: HostChanges } },
  "GET /hosts/:name/round-trips": { params: HostParams, response: { 200: RoundTrips } },
  "GET /elastic-clusters/:id/sizes": {
    params: Type.Object({ id: HostParams.properties.name }),
    response: { 200: Sizes },
  },
  "GET /elastic-clusters/:id/metrics": { response: { 200: GroupMetrics } },
  "GET /dashboard": {},
  "GET /dashboard/:file": {},
  "GET /live": {},
  "GET /live-snapshot": { response: { 200: PolledSnapshot } },
  "PUT /live/:id": {
    params: Type.Object({ id: Type.String({ maxLength: 64 }) }),
    body: WatchRequest,
    response: { 200: Watching },
  },
};
