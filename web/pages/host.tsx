import type { Curves, HostChanges, LiveHost, RoundTrips } from "#shared/contract/dashboard.ts";
import type { Host as HostResponse } from "#shared/contract/native-api.ts";
import { nativeRequest } from "#shared/contract/native-request.ts";
import { callApi } from "#web/data/api-client.ts";
import { useSnapshot } from "#web/data/live-state.ts";
import { linkTo } from "#web/data/hash-route.ts";
import { useWatched } from "#web/data/query-hooks.ts";
import { bytes, capitalize, count, duration, percent, hostStateOf, UNKNOWN } from "#web/data/formatting.ts";
import { Action, withLossPreview } from "#web/components/action-button.tsx";
import { TimeSeriesChart } from "#web/components/time-series-chart.tsx";
import { Card, DefinitionList, Item, Loaded, Page } from "#web/components/page-layout.tsx";
import { DrainButtons } from "#web/components/drain-buttons.tsx";
import { Icon } from "#web/components/icon.tsx";
import { Issues } from "#web/components/issue-list.tsx";
import { Log } from "#web/components/log-viewer.tsx";
import { Badge, Meter, RelativeTime } from "#web/components/small-display-components.tsx";

type HostFacts = NonNullable<HostResponse["facts"]>;

const SLOW_RTT_MS = 50;
const PARENT_PAGE = ["Overview", ""] as const;

export function Host({ name }: { readonly name: string }) {
  const host = useSnapshot().hosts.find((one) => one.name === name);
  if (host === undefined)
    return <Page title={name} under={PARENT_PAGE} about="The cluster has no host with this name." />;
  return <HostDetails host={host} />;
}

function HostDetails({ host }: { readonly host: LiveHost }) {
  const { name, role, address, zone } = host;
  const { issues, host: servingHost } = useSnapshot();
  const query = useWatched(nativeRequest("GET /hosts/:name", { name }));
  const isUp = host.liveness === "alive";
  const curves = useWatched(isUp ? nativeRequest("GET /hosts/:name/curves", { name }) : null);
  const trips = useWatched(nativeRequest("GET /hosts/:name/round-trips", { name }));
  const changes = useWatched(nativeRequest("GET /hosts/:name/changes", { name })).value?.changes ?? [];
  const { tone, text } = hostStateOf(host);
  const programs = [
    { kind: "agent", name } as const,
    ...host.databases.map((one) => ({ kind: "database", name: one.name }) as const),
    ...host.instances.map((one) => ({ kind: "instance", name: one }) as const),
  ];
  return (
    <Page
      title={name}
      under={PARENT_PAGE}
      badge={<Badge tone={tone}>{text}</Badge>}
      about={[capitalize(role), address, zone, `muster ${host.software_version}`].filter(Boolean).join(" · ")}
      actions={<Actions {...host} />}
    >
      <Issues issues={issues.filter(({ hosts }) => hosts.includes(name))} />
      {isUp && (
        <section class="card curves" aria-label="Graphs of the last 24 hours">
          <Loaded read={curves}>{(all) => <Charts {...all} cores={host.cores ?? 1} />}</Loaded>
        </section>
      )}
      <Loaded read={query}>
        {({ facts, clock_offset_ms: offset }) => (
          <div class="columns">
            <div class="column">
              <Workloads {...host} />
              {facts && <Hardware facts={facts} changes={changes} isUp={isUp} />}
            </div>
            <div class="column">
              {facts && <Storage {...facts} />}
              <Card title="Clock and round-trip times">
                <p class="muted">
                  {CLOCK[String(facts?.live.clock.synchronized)] ??
                    "The host does not report whether its clock is synchronized."}
                  {name !== servingHost &&
                    offset !== null &&
                    ` The clock ${describeClockOffset(offset)} that of ${servingHost}.`}
                </p>
                <Loaded read={trips}>
                  {(all) => all.hosts.length > 1 && <RoundTripMatrix {...all} own={name} />}
                </Loaded>
              </Card>
            </div>
          </div>
        )}
      </Loaded>
      {isUp && <Log of={programs.map((one) => ({ ...one, label: `${one.kind} ${one.name}`, host: name }))} />}
    </Page>
  );
}

function Charts({ at_ms, load, memory_used, disk_used, cores }: Curves & { readonly cores: number }) {
  return (
    <>
      <TimeSeriesChart label="Load" atMs={at_ms} values={load} top={cores} format={(n) => n.toFixed(1)} />
      <TimeSeriesChart label="Memory in use" atMs={at_ms} values={memory_used} top={1} format={percent} />
      <TimeSeriesChart label="Fullest disk" atMs={at_ms} values={disk_used} top={1} format={percent} />
    </>
  );
}

function describeClockOffset(offsetMs: number): string {
  if (Math.abs(offsetMs) < 1) return "matches";
  return `is ${duration(Math.abs(offsetMs))} ${offsetMs < 0 ? "behind" : "ahead of"}`;
}

const CLOCK: Readonly<Record<string, string>> = {
  true: "The host's clock is synchronized.",
  false: "The host's clock is not synchronized.",
};

function Actions(host: LiveHost) {
  const { name, role, liveness } = host;
  if (liveness === "dead" || liveness === "left") {
    return (
      <Action
        label="Remove"
        kind="danger"
        needs="admin"
        ask={`Permanently remove ${name}?`}
        {...withLossPreview(() => nativeRequest("DELETE /members/:name", { name }))}
        done={`${name} is removed`}
      >
        <p>Remove a host only if it will never return. Removal cannot be undone.</p>
      </Action>
    );
  }
  return (
    <>
      {role === "voter" && (
        <Action
          label="Make leader"
          needs="operator"
          run={() => callApi("POST /leader", { body: { to: name } })}
          done={`${name} is now the leader`}
        />
      )}
      <DrainButtons host={host} />
    </>
  );
}

function Workloads({ databases, instances }: LiveHost) {
  return (
    <Card title="Workloads">
      {databases.length + instances.length === 0 && <p class="muted">No databases or instances.</p>}
      <ul class="list">
        {databases.map(({ name, replicaset, takes_writes }) => (
          <Item
            key={replicaset ?? name}
            title={
              <>
                <Icon name="database" />
                {replicaset === null ? name : <a href={linkTo("databases", replicaset)}>{name}</a>}
              </>
            }
          >
            <Badge tone={takes_writes ? "lead" : "quiet"}>
              {takes_writes ? "Primary" : replicaset === null ? "Not in a replica set" : "Replica"}
            </Badge>
          </Item>
        ))}
        {instances.map((name) => (
          <Item
            key={name}
            title={
              <>
                <Icon name="instance" />
                <a href={linkTo("instances", name)}>{name}</a>
              </>
            }
          >
            <span class="muted small">Instance</span>
          </Item>
        ))}
      </ul>
    </Card>
  );
}

const FACT_LABELS: Readonly<Record<string, string>> = { cores: "number of cores", muster: "muster version" };

function Hardware(props: HostChanges & { readonly facts: HostFacts; readonly isUp: boolean }) {
  const { facts, changes, isUp } = props;
  const { cpu, memory_total, os, addresses } = facts.static;
  return (
    <Card
      title="Hardware"
      aside={isUp ? `Up for ${duration(facts.live.uptime_s * 1000)}` : "As last reported"}
    >
      <DefinitionList
        of={{
          CPU: [count(cpu.cores, "core"), cpu.model ?? cpu.architecture].join(" · "),
          Memory: bytes(memory_total),
          OS: os.version,
          Kernel: os.kernel,
          Virtualization: os.virtualization !== "unknown" && os.virtualization,
          Network: addresses.map(({ address, prefix_length, if_name }) => (
            <div key={address + if_name}>
              {address}/{prefix_length} <span class="muted">{if_name}</span>
            </div>
          )),
        }}
      />
      {changes.toReversed().map(({ at_ms, what, from, to }) => (
        <p key={`${at_ms} ${what}`} class="note quiet">
          The {FACT_LABELS[what] ?? what} changed from {from} to {to}, <RelativeTime ms={at_ms} />.
        </p>
      ))}
    </Card>
  );
}

function Storage({ live }: HostFacts) {
  return (
    <Card title="Storage">
      {live.storage.map(({ kind, path: directory, size, free, filesystem }) => (
        <div key={kind}>
          <Meter
            label={capitalize(kind)}
            share={size && free !== null ? 1 - free / size : null}
            text={`${bytes(free)} free of ${bytes(size)}`}
          />
          <p class="muted small under">{[directory, filesystem].filter(Boolean).join(" · ")}</p>
        </div>
      ))}
    </Card>
  );
}

function RoundTripMatrix({ hosts, rtt_ms, own }: RoundTrips & { readonly own: string }) {
  return (
    <div class="scrolls" role="group" aria-label="Round-trip times" tabIndex={0}>
      <table class="matrix">
        <thead>
          <tr>
            <th scope="col">from \ to</th>
            {hosts.map((name) => (
              <th key={name} scope="col">
                {name}
              </th>
            ))}
          </tr>
        </thead>
        <tbody>
          {hosts.map((from, row) => (
            <tr key={from}>
              <th scope="row">{from}</th>
              {hosts.map((to, column) => {
                const ms = rtt_ms[row]?.[column] ?? null;
                const fastTone = from === own || to === own ? "lead" : "quiet";
                const tone = ms === null ? "" : ms >= SLOW_RTT_MS ? "warn" : fastTone;
                return (
                  <td key={to} class={tone}>
                    {from === to ? "" : ms === null ? UNKNOWN : duration(ms)}
                  </td>
                );
              })}
            </tr>
          ))}
        </tbody>
      </table>
    </div>
  );
}
