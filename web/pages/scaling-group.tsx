import { nativeRequest } from "#shared/contract/native-request.ts";
import { shownGroupStatus, shownGroupInstanceStatus } from "#shared/contract/status-words.ts";
import { linkTo } from "#web/data/hash-route.ts";
import { useWatched } from "#web/data/query-hooks.ts";
import { capitalize, count } from "#web/data/formatting.ts";
import { Action, withLossPreview } from "#web/components/action-button.tsx";
import { TimeSeriesChart } from "#web/components/time-series-chart.tsx";
import { Field, type FormValues } from "#web/components/form-fields.tsx";
import { Card, DefinitionList, Item, Loaded, Page } from "#web/components/page-layout.tsx";
import { RolloutButtons } from "#web/components/rollout-buttons.tsx";
import { Badge, CopyableText, HostLink } from "#web/components/small-display-components.tsx";
import { StatusBadge, toneOfStatus } from "#web/components/status-badge.tsx";
import { imageLabel } from "#web/components/workload-fields.tsx";
import type { ScalingGroupDetail, ScalingGroupSummary } from "#shared/contract/scaling-groups.ts";

const POLICY_TYPES: Readonly<Record<string, string>> = {
  loadbalance: "Balances requests across the instances",
  health: "Recovers instances that fail",
  scaling: "Sets the steps in which the group grows or shrinks",
  deletion: "Chooses the instances to delete",
  batch: "Sets the batches of a rollout",
  affinity: "Keeps the instances together or on separate hosts",
  zone_placement: "Spreads the instances across host groups",
};
const ADDRESSES_SHOWN_MAX = 3;

export function sizeText({ running_count: running, size, min, max }: ScalingGroupSummary): string {
  return [
    `${running} of ${count(size, "instance")} running`,
    min > 0 && `min ${min}`,
    max !== null && `max ${max}`,
  ]
    .filter(Boolean)
    .join(" · ");
}

export function ScalingGroup({ id }: { readonly id: string }) {
  const query = useWatched(nativeRequest("GET /elastic-clusters/:id", { id }));
  const one = query.value;
  const status = one && shownGroupStatus(one);
  const sizes = useWatched(one && nativeRequest("GET /elastic-clusters/:id/sizes", { id: one.id }));
  const resize = (values: FormValues) =>
    nativeRequest("POST /elastic-clusters/:id/resize", { id, body: { size: Number(values("size")) } });
  return (
    <Page
      title={one?.name ?? "Scaling group"}
      under={["Instances", "instances"]}
      badge={status && <StatusBadge word={status.word} />}
      about={one && sizeText(one)}
      actions={
        one && (
          <>
            <Action
              label="Resize"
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
            <RolloutButtons group={one} />
          </>
        )
      }
    >
      <Loaded read={query}>
        {(cluster) => (
          <>
            {status?.reason && <p class={`note ${toneOfStatus(status.word)}`}>{capitalize(status.reason)}</p>}
            <Details {...cluster} />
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
                {cluster.instances.length === 0 && <p class="muted">No instances.</p>}
                <ul class="list">
                  {cluster.instances.map((node) => (
                    <GroupInstance key={node.instance ?? node.name} {...node} />
                  ))}
                </ul>
              </Card>
              <Card title="Policies">
                {cluster.policies.length === 0 && (
                  <p class="muted">No policies. The scaling group keeps the size that you set.</p>
                )}
                <ul class="list">
                  {cluster.policies.map((policy) => (
                    <Item
                      key={policy.name}
                      title={policy.name}
                      about={
                        POLICY_TYPES[policy.type.replace(/^senlin\.policy\.|-[\d.]+$/g, "")] ?? policy.type
                      }
                    >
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

function GroupInstance(node: ScalingGroupDetail["instances"][number]) {
  const { instance, image, address, host } = node;
  const { name } = node.observed ?? node;
  const { word, reason } = shownGroupInstanceStatus(node);
  return (
    <Item
      title={instance === null ? name : <a href={linkTo("instances", instance)}>{name}</a>}
      about={
        <>
          {[image && imageLabel(image), address].filter(Boolean).join(" · ")}
          {host && (
            <>
              {" "}
              · on <HostLink name={host} />
            </>
          )}
          {reason && <div>{capitalize(reason)}</div>}
        </>
      }
    >
      <StatusBadge word={word} />
    </Item>
  );
}

function Details(group: ScalingGroupDetail) {
  const { image, previous_image: previous, addresses, instances } = group;
  const hosts = [...new Set(instances.flatMap(({ host }) => host ?? []))].toSorted();
  return (
    <Card title="Details">
      <DefinitionList
        of={{
          Image: image && imageLabel(image),
          Previously: previous !== image && previous && imageLabel(previous),
          Hosts: hosts.length > 0 && (
            <span class="row">
              {hosts.map((name) => (
                <HostLink key={name} name={name} />
              ))}
            </span>
          ),
          "Health check": group.health_check ?? group.health,
          HTTPS: group.https_host,
          Address:
            addresses.length === 0 ? (
              "No load balancer. Each instance has its own address."
            ) : (
              <div class="stack tight">
                {addresses.slice(0, ADDRESSES_SHOWN_MAX).map((address) => (
                  <CopyableText key={address} text={address} what={`the address ${address}`} />
                ))}
              </div>
            ),
        }}
      />
    </Card>
  );
}
