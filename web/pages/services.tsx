import type { Service, ServiceCluster } from "#shared/contract/services.ts";
import { call, NATIVE } from "#web/data/api-client.ts";
import { useWatched } from "#web/data/query-hooks.ts";
import { Action } from "#web/components/action-button.tsx";
import { Field } from "#web/components/form-fields.tsx";
import { Card, Empty, Item, Loaded, Page } from "#web/components/page-layout.tsx";
import { Badge, HostLink } from "#web/components/small-display-components.tsx";

export function Services() {
  const query = useWatched<{ services: Service[] }>(`${NATIVE}/services`);
  const clusters = useWatched<{ clusters: ServiceCluster[] }>(`${NATIVE}/service-clusters`).value?.clusters;
  return (
    <Page title="Services" about="Programs that hosts watch. Those of one cluster stand in for each other.">
      <Loaded read={query}>
        {({ services }) =>
          services.length === 0 ? (
            <Empty icon="service" title="No services yet">
              A host watches those that its setting <code>services</code> names.
            </Empty>
          ) : (
            <div class="column">
              {[
                ...Map.groupBy(services, ({ cluster, binary }) =>
                  cluster === null ? binary : `${cluster} · ${binary}`,
                ),
              ].map(([title, all]) => (
                <Group
                  key={title}
                  title={title}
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
        <p class="note warn">Out of use{cluster.disabled_reason ? `: ${cluster.disabled_reason}` : "."}</p>
      )}
      <ul class="list">
        {all.map(({ host, name, up, state, output }) => (
          <Item key={`${host} ${name}`} title={<HostLink name={host} />} about={output}>
            <Badge tone={!up ? "bad" : state === "pass" ? "good" : "warn"}>
              {!up ? "Down" : state === "pass" ? "Up" : "Warns"}
            </Badge>
          </Item>
        ))}
      </ul>
    </Card>
  );
}

function EnableToggle({ id, name, disabled }: ServiceCluster) {
  const change = (patch: object) => call("PATCH", `${NATIVE}/service-clusters/${id}`, patch);
  if (disabled)
    return (
      <Action
        label="Put back in use"
        needs="operator"
        run={() => change({ disabled: false })}
        done={`${name} is back in use`}
      />
    );
  return (
    <Action
      label="Take out of use"
      needs="operator"
      ask={`Take ${name} out of use?`}
      run={(values) => change({ disabled: true, disabled_reason: values("reason") || null })}
      done={`${name} is out of use`}
    >
      <Field
        label="Reason (optional)"
        name="reason"
        required={false}
        hint="Nothing new is placed on these services."
      />
    </Action>
  );
}
