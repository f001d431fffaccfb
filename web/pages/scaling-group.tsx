import { nativeRequest } from "#shared/contract/native-request.ts";
import { shownGroupStatus, shownGroupInstanceStatus } from "#shared/contract/status-words.ts";
import { linkTo } from "#web/data/hash-route.ts";
import { useSnapshot } from "#web/data/live-state.ts";
import { useQuery, useWatched } from "#web/data/query-hooks.ts";
import { capitalize, count } from "#web/data/formatting.ts";
import { Action, withLossPreview } from "#web/components/action-button.tsx";
import { GroupLog } from "#web/components/group-log.tsx";
import { GroupCharts } from "#web/components/group-metrics.tsx";
import { Issues } from "#web/components/issue-list.tsx";
import { Releases } from "#web/components/release-list.tsx";
import { RolloutProgress } from "#web/components/rollout-progress.tsx";
import { Field, type FormValues } from "#web/components/form-fields.tsx";
import { Card, DefinitionList, Item, Loaded, Page } from "#web/components/page-layout.tsx";
import { RolloutButtons } from "#web/components/rollout-buttons.tsx";
import { Badge, CopyableText, HostLink } from "#web/components/small-display-components.tsx";
import { StatusBadge, toneOfStatus } from "#web/components/status-badge.tsx";
import { TaskList, useTasks } from "#web/components/task-list.tsx";
import { imageLabel, imageNameOf } from "#web/components/workload-fields.tsx";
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
const RELEASE_TOPICS = ["releases", "images", "secrets"];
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
  const releases = useQuery(nativeRequest("GET /elastic-clusters/:id/releases", { id }), RELEASE_TOPICS);
  const tasks = useTasks().value?.tasks ?? [];
  const issues = useSnapshot().issues.filter(
    ({ kind, subject }) => kind.startsWith("elastic_") && subject === one?.name,
  );
  const resize = (values: FormValues) =>
    nativeRequest("POST /elastic-clusters/:id/resize", { id, body: { size: Number(values("size")) } });
  return (
    <Page
      title={one?.name ?? "Scaling group"}
      under={["Applications", "applications"]}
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
        {(group) => (
          <>
            <Issues issues={issues} />
            {status?.reason && issues.length === 0 && !group.rollout && (
              <p class={`note ${toneOfStatus(status.word)}`}>{capitalize(status.reason)}</p>
            )}
            <RolloutProgress group={group} releases={releases.value?.releases ?? []} />
            <GroupCharts group={group} />
            <div class="columns">
              <div class="column">
                <Releases group={group} query={releases} />
                <Card title="Instances">
                  {group.instances.length === 0 && <p class="muted">No instances.</p>}
                  <ul class="list">
                    {group.instances.map((node) => (
                      <GroupInstance key={node.instance ?? node.name} {...node} />
                    ))}
                  </ul>
                </Card>
              </div>
              <div class="column">
                <Details {...group} />
                <TaskList
                  tasks={tasks.filter(({ image }) => imageNameOf(image) === imageNameOf(group.image))}
                />
                <Policies {...group} />
              </div>
            </div>
            <GroupLog id={group.id} />
          </>
        )}
      </Loaded>
    </Page>
  );
}

function Policies({ policies }: ScalingGroupDetail) {
  const written = policies.filter((policy) => !policy.is_implied);
  if (written.length === 0) return null;
  return (
    <Card title="Policies">
      <ul class="list">
        {written.map(({ name, type, enabled }) => (
          <Item
            key={name}
            title={name}
            about={POLICY_TYPES[type.replace(/^senlin\.policy\.|-[\d.]+$/g, "")] ?? type}
          >
            <Badge tone={enabled ? "good" : "quiet"}>{enabled ? "On" : "Off"}</Badge>
          </Item>
        ))}
      </ul>
    </Card>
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
  const { image, addresses, https_host: site, spec } = group;
  const variables = Object.keys(spec["env"] ?? {}).toSorted();
  return (
    <Card title="Details">
      <DefinitionList
        of={{
          Image: image && imageLabel(image),
          "Health check": group.health_check ?? group.health,
          HTTPS: site,
          Address:
            addresses.length === 0 ? (
              !site && "No load balancer. Each instance has its own address."
            ) : (
              <div class="stack tight">
                {addresses.slice(0, ADDRESSES_SHOWN_MAX).map((address) => (
                  <CopyableText key={address} text={address} what={`the address ${address}`} />
                ))}
              </div>
            ),
          Variables: variables.length > 0 && (
            <ul class="row names" aria-label="Names of the variables">
              {variables.map((name) => (
                <li key={name} class="chip quiet">
                  <code>{name}</code>
                </li>
              ))}
            </ul>
          ),
        }}
      />
    </Card>
  );
}
