import type { ShardingStatus } from "#shared/contract/databases.ts";
import { capitalize, count, UNKNOWN, type Tone } from "#web/data/formatting.ts";
import { linkTo } from "#web/data/hash-route.ts";
import { useSnapshot } from "#web/data/live-state.ts";
import { useWatchedAt } from "#web/data/query-hooks.ts";

import { Issues } from "./issue-list.tsx";
import { Card, Item } from "./page-layout.tsx";
import { Badge } from "./small-display-components.tsx";

type Shard = ShardingStatus["shards"][number];
type Router = ShardingStatus["routers"][number];

/** One lost host can raise an alert per shard on every router. */
const ALERTS_SHOWN_MAX = 10;

/** Shows the shards, routers and alerts of a cluster that uses vshard. */
export function ShardingOverview({ isSharded }: { readonly isSharded: boolean }) {
  const query = useWatchedAt<{ data: { sharding: ShardingStatus | null } }>(
    isSharded ? "/api/v1/sharding/status" : null,
  );
  const issues = useSnapshot().issues.filter(({ kind }) => kind.startsWith("sharding_"));
  const status = query.value?.data.sharding;
  if (status?.uses_vshard !== true) return <Issues issues={issues} />;
  const { shards, routers, alerts, bucket_count: total, rebalances } = status;
  return (
    <>
      <Issues issues={issues} />
      {query.error !== null && <p class="note warn">{capitalize(query.error)}</p>}
      <div class="columns even">
        <Card
          title="Shards"
          aside={`${count(total, "bucket")}${rebalances ? "" : " · the rebalancer is off"}`}
        >
          <ul class="list">
            {shards.map((shard) => (
              <ShardItem key={shard.uuid} {...shard} />
            ))}
          </ul>
        </Card>
        <Card title="Routers" aside={routers.length === 0 && "None"}>
          <ul class="list">
            {routers.map((router) => (
              <RouterItem key={router.uuid} {...router} />
            ))}
          </ul>
        </Card>
      </div>
      {alerts.length > 0 && (
        <Card
          title="vshard alerts"
          aside={alerts.length > ALERTS_SHOWN_MAX && `${ALERTS_SHOWN_MAX} of ${alerts.length}`}
        >
          <ul class="list">
            {alerts.slice(0, ALERTS_SHOWN_MAX).map(({ name, hostname, code, text }, at) => (
              <Item key={at} title={text} about={`${code} · ${name} on ${hostname}`} />
            ))}
          </ul>
        </Card>
      )}
    </>
  );
}

function ShardItem({ name, weight, target, buckets, problem }: Shard) {
  const { sending = 0, receiving = 0 } = buckets ?? {};
  const title = (
    <>
      <a href={linkTo("databases", name)}>{name}</a>
      {problem !== null && <Badge tone="bad">Not ready</Badge>}
      {sending > 0 && <Badge tone="lead">Sending {sending}</Badge>}
      {receiving > 0 && <Badge tone="lead">Receiving {receiving}</Badge>}
    </>
  );
  return (
    <Item
      title={title}
      about={`Weight ${weight} · target ${target}${problem === null ? "" : ` · ${problem}`}`}
    >
      <b>{buckets === null ? UNKNOWN : count(buckets.active, "bucket")}</b>
    </Item>
  );
}

function RouterItem({ name, hostname, buckets, problem }: Router) {
  const { available_rw = 0, available_ro = 0, unreachable = 0, unknown = 0 } = buckets ?? {};
  const counts = Object.entries({
    writable: available_rw,
    "read-only": available_ro,
    unreachable,
    "not located": unknown,
  }).flatMap(([state, n]) => (n === 0 ? [] : `${count(n, "bucket")} ${state}`));
  const isDegraded = problem !== null || available_ro + unreachable > 0;
  const [tone, text]: readonly [Tone, string] =
    available_rw + available_ro === 0
      ? ["bad", "Not routing"]
      : isDegraded
        ? ["warn", "Degraded"]
        : ["good", "Routing"];
  return (
    <Item title={`${name} on ${hostname}`} about={capitalize(problem ?? counts.join(" · "))}>
      <Badge tone={tone}>{text}</Badge>
    </Item>
  );
}
