import { Type, type Static } from "typebox";

import { PASSWORD_CHARS_MAX } from "#shared/lib/limits.ts";
import { USER_NAME_CHARS_MAX } from "#shared/registry/limits.ts";

import { HostRow, IssueList } from "./issues-and-diagnostics.ts";
import { Nullable } from "#shared/model/nullable.ts";
import { UserRole } from "#shared/model/user-roles.ts";

// Native API schemas specific to the dashboard: sessions, the live stream and the last day's history.

const Samples = Type.Array(Nullable(Type.Number()));

export const SessionRequest = Type.Object({
  username: Type.String({ minLength: 1, maxLength: USER_NAME_CHARS_MAX }),
  password: Type.String({ maxLength: PASSWORD_CHARS_MAX }),
});

const SessionUser = Type.Object({ name: Type.String(), role: UserRole });

export const NewSession = Type.Object({
  user: SessionUser,
  token: Type.String({
    description:
      "Shown only in this response. The session cookie is valid only with this token in the `X-Muster-Session` header.",
  }),
  expires_at_ms: Type.Integer(),
});
export type NewSession = Static<typeof NewSession>;

/** GET session: the dashboard's login session. `user` is null before there is a cluster. */
export const Session = Type.Object({ user: Nullable(SessionUser) });
export type Session = Static<typeof Session>;

const { lag: _lag, clock_offset_ms: _clockOffset, ...hostFields } = HostRow.properties;
const LiveHost = Type.Object({
  ...hostFields,
  address: Type.String(),
  /** The host's rack; null if it has none. */
  zone: Nullable(Type.String()),
  /** One-minute load average. */
  load: Nullable(Type.Number()),
});
export type LiveHost = Static<typeof LiveHost>;

/** GET live, event `picture`: the responding agent's in-memory view of its cluster. */
export const LiveSnapshot = Type.Object({
  cluster: Type.String(),
  /** Name of the responding host. */
  host: Type.String(),
  user: SessionUser,
  leader: Nullable(Type.String()),
  quorum: Type.Boolean(),
  voters: Type.Array(Type.String()),
  hosts: Type.Array(LiveHost),
  /** Whether there are replica sets assembled by hand, sharding or staged changes. */
  has_topology: Type.Boolean(),
  issues: IssueList.properties.issues,
  more: IssueList.properties.more,
});
export type LiveSnapshot = Static<typeof LiveSnapshot>;

/** GET live-snapshot. `index` is that of the last applied log entry, so it changes whenever the registry does. */
export const PolledSnapshot = Type.Object({ picture: LiveSnapshot, index: Type.Integer() });
export type PolledSnapshot = Static<typeof PolledSnapshot>;

/** Body of PUT live/{id}: the full list of paths, with query strings, whose responses the stream sends. */
export const WatchRequest = Type.Object({ watch: Type.Array(Type.String(), { maxItems: 1024 }) });
/** The requested paths that the live stream will not watch, with reasons. */
export const Watching = Type.Object({
  refused: Type.Array(Type.Object({ url: Type.String(), message: Type.String() })),
});
export type Watching = Static<typeof Watching>;

/** GET live, event `answer`: the response to a GET of a watched path. */
export interface WatchedResponse {
  readonly url: string;
  readonly status: number;
  readonly body: unknown;
}

/** GET hosts/{name}/curves: one sample per minute, oldest first. All arrays have the same length. */
export const Curves = Type.Object({
  at_ms: Type.Array(Type.Number()),
  load: Samples,
  /** `memory_used` and `disk_used` range from 0 to 1; `disk_used` refers to the host's fullest disk. */
  memory_used: Samples,
  disk_used: Samples,
});
export type Curves = Static<typeof Curves>;

/** GET hosts/{name}/changes: changes to a host observed since the responding agent started, oldest first. */
export const HostChanges = Type.Object({
  changes: Type.Array(
    Type.Object({ at_ms: Type.Number(), what: Type.String(), from: Type.String(), to: Type.String() }),
  ),
});
export type HostChanges = Static<typeof HostChanges>;

/** GET hosts/{name}/round-trips: `rtt_ms[a][b]` is the round-trip time from `hosts[a]` to `hosts[b]`. */
export const RoundTrips = Type.Object({ hosts: Type.Array(Type.String()), rtt_ms: Type.Array(Samples) });
export type RoundTrips = Static<typeof RoundTrips>;

/** `GET elastic-clusters/{id}/sizes`: the node count over time; the last entry is current. */
export const Sizes = Type.Object({ at_ms: Type.Array(Type.Number()), nodes: Type.Array(Type.Integer()) });
export type Sizes = Static<typeof Sizes>;

const Amounts = Type.Array(Type.Number());

/** A scaling group's last hour on all hosts: an average per minute, and the latest sample. The arrays have one length. */
export const GroupMetrics = Type.Object({
  at_ms: Amounts,
  /** HTTP requests through the load balancers, or connections if the group does not speak HTTP. */
  requests_per_s: Amounts,
  /** Responses with a status of 500 or more, including the load balancers' own, or failed connections. */
  errors_per_s: Amounts,
  /** The time until the response headers, as each load balancer averages it over about 1,024 requests. */
  response_ms: Samples,
  /** What all instances use together. */
  cpus: Amounts,
  memory_bytes: Amounts,
  /** The totals of the whole period. */
  requests: Type.Integer(),
  errors: Type.Integer(),
  /** The hosts that are missing from the sums, because they did not respond. */
  not_reached: Type.Array(Type.String()),
});
export type GroupMetrics = Static<typeof GroupMetrics>;
