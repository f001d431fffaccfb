import type { Sizes } from "#shared/contract/dashboard.ts";
import { NATIVE, path } from "#web/data/api-client.ts";
import { linkTo } from "#web/data/hash-route.ts";
import { useQuery, useWatched } from "#web/data/query-hooks.ts";
import { capitalize, count, type Tone } from "#web/data/formatting.ts";
import { Action, withLossPreview } from "#web/components/action-button.tsx";
import { TimeSeriesChart } from "#web/components/time-series-chart.tsx";
import { Field, type FormValues } from "#web/components/form-fields.tsx";
import { Card, Item, Loaded, Page } from "#web/components/page-layout.tsx";
import { Badge } from "#web/components/small-display-components.tsx";

export const ELASTIC_TOPICS = ["elasticClusters", "elasticNodes", "policies"];
const API = "/clustering/v1";
const TONES: Readonly<Record<string, Tone>> = {
  ACTIVE: "good",
  WARNING: "warn",
  ERROR: "bad",
  CRITICAL: "bad",
};

interface Named {
  readonly id: string;
  readonly name: string;
  readonly status: string;
  readonly status_reason: string;
}

export interface Elastic extends Named {
  readonly desired_capacity: number;
  readonly min_size: number;
  /** Maximum number of nodes in the elastic cluster; -1 means unlimited. */
  readonly max_size: number;
  readonly nodes: readonly string[];
}

interface Binding {
  readonly id: string;
  readonly policy_name: string;
  readonly policy_type: string;
  readonly enabled: boolean;
}

export function ElasticBadge({ status }: { readonly status: string }) {
  return <Badge tone={TONES[status] ?? "busy"}>{capitalize(status.toLowerCase())}</Badge>;
}

export function limitsOf({ min_size: min, max_size: max }: Elastic): string {
  return max < 0 ? `min ${min}` : `min ${min}, max ${max}`;
}

export function ElasticCluster({ id }: { readonly id: string }) {
  const query = useQuery<{ cluster: Elastic }>(API + path`/clusters/${id}`, ELASTIC_TOPICS);
  const sizes = useWatched<Sizes>(NATIVE + path`/elastic-clusters/${id}/sizes`);
  const nodes = useQuery<{ nodes: (Named & { physical_id: string | null })[] }>(
    API + path`/nodes?cluster_id=${id}`,
    ELASTIC_TOPICS,
  );
  const policies = useQuery<{ cluster_policies: Binding[] }>(
    API + path`/clusters/${id}/policies`,
    ELASTIC_TOPICS,
  );
  const one = query.value?.cluster;
  const resize = (values: FormValues) => ({
    method: "POST",
    path: API + path`/clusters/${id}/actions`,
    body: { resize: { adjustment_type: "EXACT_CAPACITY", number: Number(values("size")), strict: true } },
  });
  return (
    <Page
      title={one?.name ?? "Scaling group"}
      under={["Instances", "instances"]}
      badge={one && <ElasticBadge status={one.status} />}
      about={one && `Desired size: ${count(one.desired_capacity, "instance")} (${limitsOf(one)})`}
      actions={
        one && (
          <Action
            label="Resize"
            kind="primary"
            needs="operator"
            ask={`Resize ${one.name}`}
            {...withLossPreview(resize)}
            done={`${one.name} is being resized`}
          >
            <Field
              label="Instances"
              name="size"
              type="number"
              min={one.min_size}
              defaultValue={String(one.desired_capacity)}
              hint="Shrinking the group deletes instances and their disks."
            />
          </Action>
        )
      }
    >
      <Loaded read={query}>
        {({ cluster }) => (
          <>
            {cluster.status !== "ACTIVE" && (
              <p class={`note ${TONES[cluster.status] ?? "busy"}`}>{cluster.status_reason}</p>
            )}
            <section class="card" aria-label="Size over time">
              <Loaded read={sizes}>
                {(all) => (
                  <TimeSeriesChart
                    label="Instances"
                    atMs={all.at_ms}
                    values={all.nodes}
                    top={2 * Math.ceil((cluster.desired_capacity + 1) / 2)}
                    format={String}
                    stepped
                  />
                )}
              </Loaded>
            </section>
            <div class="columns">
              <Card title="Instances">
                <ul class="list">
                  {nodes.value?.nodes.map((node) => (
                    <Item
                      key={node.id}
                      title={
                        node.physical_id === null ? (
                          node.name
                        ) : (
                          <a href={linkTo("instances", node.physical_id)}>{node.name}</a>
                        )
                      }
                      about={node.status_reason}
                    >
                      <ElasticBadge status={node.status} />
                    </Item>
                  ))}
                </ul>
              </Card>
              <Card title="Policies">
                {policies.value?.cluster_policies.length === 0 && (
                  <p class="muted">No policies. The scaling group keeps the size that you set.</p>
                )}
                <ul class="list">
                  {policies.value?.cluster_policies.map((policy) => (
                    <Item key={policy.id} title={policy.policy_name} about={policy.policy_type}>
                      <Badge tone={policy.enabled ? "good" : "quiet"}>{policy.enabled ? "On" : "Off"}</Badge>
                    </Item>
                  ))}
                </ul>
              </Card>
            </div>
          </>
        )}
      </Loaded>
    </Page>
  );
}
