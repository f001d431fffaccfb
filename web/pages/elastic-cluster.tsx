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
import type { ScalingGroupDetail, ScalingGroupSummary } from "#shared/contract/workloads.ts";

export const ELASTIC_TOPICS = ["elasticClusters", "elasticNodes", "policies"];
const TONES: Readonly<Record<string, Tone>> = { active: "good", warning: "warn", error: "bad" };

export function ElasticBadge({ status }: { readonly status: string }) {
  return <Badge tone={TONES[status] ?? "busy"}>{capitalize(status)}</Badge>;
}

export function limitsOf({ min, max }: ScalingGroupSummary): string {
  return max === null ? `min ${min}` : `min ${min}, max ${max}`;
}

export function ElasticCluster({ id }: { readonly id: string }) {
  const url = NATIVE + path`/elastic-clusters/${id}`;
  const query = useQuery<ScalingGroupDetail>(url, ELASTIC_TOPICS);
  const sizes = useWatched<Sizes>(`${url}/sizes`);
  const one = query.value;
  const resize = (values: FormValues) => ({
    method: "POST",
    path: `${url}/resize`,
    body: { size: Number(values("size")) },
  });
  return (
    <Page
      title={one?.name ?? "Scaling group"}
      under={["Instances", "instances"]}
      badge={one && <ElasticBadge status={one.status} />}
      about={one && `Desired size: ${count(one.size, "instance")} (${limitsOf(one)})`}
      actions={
        one && (
          <Action
            label="Resize"
            kind="primary"
            needs="operator"
            ask={`Resize ${one.name}`}
            {...withLossPreview(resize)}
            done={`${one.name} is resized`}
          >
            <Field
              label="Instances"
              name="size"
              type="number"
              min={one.min}
              defaultValue={String(one.size)}
              hint="Shrinking the group deletes instances and their disks."
            />
          </Action>
        )
      }
    >
      <Loaded read={query}>
        {(cluster) => (
          <>
            {cluster.status !== "active" && (
              <p class={`note ${TONES[cluster.status] ?? "busy"}`}>{cluster.reason}</p>
            )}
            <section class="card" aria-label="Size over time">
              <Loaded read={sizes}>
                {(all) => (
                  <TimeSeriesChart
                    label="Instances"
                    atMs={all.at_ms}
                    values={all.nodes}
                    top={2 * Math.ceil((cluster.size + 1) / 2)}
                    format={String}
                    stepped
                  />
                )}
              </Loaded>
            </section>
            <div class="columns">
              <Card title="Instances">
                <ul class="list">
                  {cluster.instances.map((node) => (
                    <Item
                      key={node.instance ?? node.name}
                      title={
                        node.instance === null ? (
                          node.name
                        ) : (
                          <a href={linkTo("instances", node.instance)}>{node.name}</a>
                        )
                      }
                      about={node.reason}
                    >
                      <ElasticBadge status={node.status} />
                    </Item>
                  ))}
                </ul>
              </Card>
              <Card title="Policies">
                {cluster.policies.length === 0 && (
                  <p class="muted">No policies. The scaling group keeps the size that you set.</p>
                )}
                <ul class="list">
                  {cluster.policies.map((policy) => (
                    <Item key={policy.name} title={policy.name} about={policy.type}>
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
