import { nativeRequest, type BodyOf } from "#shared/contract/native-request.ts";
import type { Service, ServiceCluster } from "#shared/contract/services.ts";
import { useWatched } from "#web/data/query-hooks.ts";
import { capitalize } from "#web/data/formatting.ts";
import { Action } from "#web/components/action-button.tsx";
import { Field } from "#web/components/form-fields.tsx";
import { Card, Empty, Item, Loaded, Page } from "#web/components/page-layout.tsx";
import { Badge, HostLink } from "#web/components/small-display-components.tsx";
import { callApi } from "#web/data/api-client.ts";

export function Services() {
  const query = useWatched(nativeRequest("GET /services"));
  const clusters = useWatched(nativeRequest("GET /service-clusters")).value?.clusters;
  return (
    <Page
      title="Services"
      about="Programs that the agents health-check. Services in the same service group are interchangeable."
    >
      <Loaded read={query}>
        {({ services }) =>
          services.length === 0 ? (
            <Empty icon="service" title="No services yet">
              To monitor a service, add it to the host's <code>services</code> setting.
            </Empty>
          ) : (
            <div class="column">
              {[
                ...Map.groupBy(services, ({ cluster, binary }) =>
                  cluster === null ? binary : `${cluster} · ${binary}`,
                ),
              ].map(([key, all]) => (
                <Group
                  key={key}
                  title={titleOf(all[0] as Service)}
                  all={all}
                  cluster={clusters?.find(
                    ({ name, binary }) => name === all[0]?.cluster && binary === all[0].binary,
                  )}
                />
              ))}
            </div>
          )
        }
      </Loaded>
    </Page>
  );
}

function titleOf({ cluster, database, binary }: Service): string {
  if (database) return `Database ${database} · ${capitalize(binary)}`;
  if (binary === "muster-agent") return "Agents";
  return cluster === null ? binary : `${cluster} · ${binary}`;
}

function Group(props: {
  readonly title: string;
  readonly all: readonly Service[];
  readonly cluster: ServiceCluster | undefined;
}) {
  const { title, all, cluster } = props;
  return (
    <Card
      title={title}
      aside={
        <>
          {all.filter(({ up }) => up).length} of {all.length} up {cluster && <EnableToggle {...cluster} />}
        </>
      }
    >
      {cluster?.disabled && (
        <p class="note warn">Disabled{cluster.disabled_reason ? `: ${cluster.disabled_reason}` : "."}</p>
      )}
      <ul class="list">
        {all.map(({ host, name, up, state, output }) => (
          <Item key={`${host} ${name}`} title={<HostLink name={host} />} about={output}>
            <Badge tone={!up ? "bad" : state === "pass" ? "good" : "warn"}>
              {state === "fail" ? "Down" : !up ? "Host is down" : state === "pass" ? "Up" : "Warning"}
            </Badge>
          </Item>
        ))}
      </ul>
    </Card>
  );
}

function EnableToggle({ id, disabled, ...group }: ServiceCluster) {
  const name = group.database ?? group.name;
  const change = (body: BodyOf<"PATCH /service-clusters/:id">) =>
    callApi("PATCH /service-clusters/:id", { id, body });
  if (disabled)
    return (
      <Action
        label="Enable"
        needs="operator"
        run={() => change({ disabled: false })}
        done={`Service group ${name} is enabled`}
      />
    );
  return (
    <Action
      label="Disable"
      needs="operator"
      ask={`Disable service group ${name}?`}
      run={(values) => change({ disabled: true, disabled_reason: values("reason") || null })}
      done={`Service group ${name} is disabled`}
    >
      <Field
        label="Reason (optional)"
        name="reason"
        required={false}
        hint="No new work is placed on a disabled service group."
      />
    </Action>
  );
}
