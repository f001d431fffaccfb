import { useEffect, useState } from "preact/hooks";

import type { LiveHost, LiveSnapshot } from "#shared/contract/dashboard.ts";
import { useSnapshot } from "#web/data/live-state.ts";
import { linkTo } from "#web/data/hash-route.ts";
import {
  bytes,
  capitalize,
  count,
  memoryUsed,
  percent,
  hostStateOf,
  UNKNOWN,
  summarizeHealth,
} from "#web/data/formatting.ts";
import { useHasRole } from "#web/components/action-button.tsx";
import { HostMap, MapLegend } from "#web/components/host-memory-grid.tsx";
import { Icon } from "#web/components/icon.tsx";
import { Issues } from "#web/components/issue-list.tsx";
import { Badge, Meter, Stat } from "#web/components/small-display-components.tsx";

/** Above this many hosts, the overview shows a compact grid of squares instead of tiles. */
const TILES_MAX = 24;
const CHIPS_MAX = 4;

export function Overview() {
  const snapshot = useSnapshot();
  const { tone, title, text } = summarizeHealth(snapshot);
  useEffect(() => void (document.title = `${title} · ${snapshot.cluster}`), [title, snapshot.cluster]);
  const isLargeCluster = snapshot.hosts.length > TILES_MAX;
  return (
    <>
      <header class={`verdict ${tone}`}>
        <span class="seal">
          <Icon name={tone === "good" ? "good" : "warn"} />
        </span>
        <div class="grow">
          <h1 id="title">{title}</h1>
          <p class="muted">{text}</p>
        </div>
        {useHasRole("admin") && (
          <a class="button" href={linkTo("add-hosts")}>
            <Icon name="plus" /> Add hosts
          </a>
        )}
      </header>
      <div class={isLargeCluster ? "column crowd" : "column"}>
        <Issues issues={snapshot.issues} more={snapshot.more} />
        <div class="column">
          <Totals hosts={snapshot.hosts} />
          {isLargeCluster ? <LargeClusterHosts {...snapshot} /> : <Zones hosts={snapshot.hosts} />}
        </div>
      </div>
    </>
  );
}

function groupByZone(hosts: readonly LiveHost[]): (readonly [name: string, hosts: LiveHost[]])[] {
  const zones = [...Map.groupBy(hosts, ({ zone }) => zone)];
  return zones
    .toSorted(([a], [b]) => (a === null ? 1 : b === null ? -1 : a.localeCompare(b, "en", { numeric: true })))
    .map(([zone, own]) => [zone ?? (zones.length > 1 ? "No zone" : "Hosts"), own]);
}

function Zones({ hosts: all }: { readonly hosts: readonly LiveHost[] }) {
  return (
    <div class="zones">
      {groupByZone(all).map(([zone, hosts]) => (
        <section key={zone} class="zone" style={{ "--hosts": Math.min(hosts.length, 6) }}>
          <header>
            <h2>{zone}</h2>
            <span class="muted small">{count(hosts.length, "host")}</span>
          </header>
          <div class="tiles">
            {hosts.map((host) => (
              <Tile key={host.name} {...host} />
            ))}
          </div>
        </section>
      ))}
    </div>
  );
}

/** Shows a large cluster's hosts as a searchable grid, switching to tiles when few enough match. */
function LargeClusterHosts({ hosts, issues }: LiveSnapshot) {
  const [search, setSearch] = useState("");
  const words = search.toLowerCase().split(" ").filter(Boolean);
  // Count only single-host issues: an issue with several hosts also lists healthy ones.
  const hostsWithIssues = new Set(issues.flatMap((issue) => (issue.hosts.length === 1 ? issue.hosts : [])));
  const found = hosts.filter((host) => {
    const { name, address, zone, role, databases, instances } = host;
    const known = [
      name,
      address,
      zone,
      role,
      hostStateOf(host).text,
      hostsWithIssues.has(name) ? "needs attention" : "",
      ...databases.map((one) => one.name),
      ...instances,
    ];
    const text = known.join(" ").toLowerCase();
    return words.every((word) => text.includes(word));
  });
  const isMap = found.length > TILES_MAX;
  return (
    <>
      <div class="row finder">
        <input
          type="search"
          aria-label="Find hosts"
          placeholder="Find by name, state or workload"
          onInput={(event) => setSearch(event.currentTarget.value)}
        />
        <span class="muted small grow" role="status">
          {words.length > 0 && `${found.length} of ${count(hosts.length, "host")}`}
        </span>
        {isMap && <MapLegend />}
      </div>
      {isMap ? (
        <div class="card maps">
          {groupByZone(found).map(([zone, own]) => (
            <HostMap key={zone} zone={zone} hosts={own} hostsWithIssues={hostsWithIssues} />
          ))}
        </div>
      ) : (
        <Zones hosts={found} />
      )}
    </>
  );
}

function Totals({ hosts }: { readonly hosts: readonly LiveHost[] }) {
  const up = hosts.filter(({ liveness }) => liveness === "alive");
  const sum = (of: (host: LiveHost) => number | null) => up.reduce((all, host) => all + (of(host) ?? 0), 0);
  const cores = sum((host) => host.cores);
  const memory = sum((host) => host.total_memory);
  const used = memory - sum((host) => host.free_memory);
  const replicas = hosts
    .flatMap(({ databases }) => databases)
    .filter(({ replicaset }) => replicaset !== null);
  const instances = hosts.flatMap((host) => host.instances).length;
  const running = hosts.filter((host) => host.instances.length > 0).length;
  return (
    <section class="card stats" aria-label="Totals">
      <Stat label="Hosts up" value={`${up.length} of ${hosts.length}`} about={count(cores, "core")} />
      <Stat
        label="Memory in use"
        value={percent(used / (memory || 1))}
        about={`${bytes(used)} of ${bytes(memory)}`}
      />
      <Stat
        label="Databases"
        value={new Set(replicas.map((one) => one.replicaset)).size}
        about={count(replicas.length, "replica")}
      />
      <Stat label="Instances" value={instances.toLocaleString("en")} about={`on ${count(running, "host")}`} />
    </section>
  );
}

function Tile(host: LiveHost) {
  const { name, role, address, load, cores, databases, instances } = host;
  const { tone, text } = hostStateOf(host);
  // Hide the stale metrics of an unresponsive host.
  const live = (value: number | null) => (host.liveness === "alive" ? value : null);
  const hidden = Math.max(0, databases.length - CHIPS_MAX);
  return (
    <a class={`tile ${tone}`} href={linkTo("hosts", name)}>
      <div class="row">
        <h3 class="grow">{name}</h3>
        <Badge tone={tone}>{text}</Badge>
      </div>
      <p class="muted small">
        <span class={role === "leader" ? "leads" : ""}>{capitalize(role)}</span> · {address}
      </p>
      <div class="meters">
        <Meter
          calm
          label="Load"
          share={live(load && load / (cores ?? 1))}
          text={live(load)?.toFixed(1) ?? UNKNOWN}
        />
        <Meter label="Memory" share={live(memoryUsed(host))} />
        <Meter label="Disk" share={live(host.disk_used)} />
      </div>
      <div class="row chips">
        {databases.slice(0, CHIPS_MAX).map(({ name, takes_writes }) => (
          <span key={name} class={takes_writes ? "chip lead" : "chip"}>
            <Icon name="database" />
            {name}
            {takes_writes && " · primary"}
          </span>
        ))}
        {hidden > 0 && <span class="chip">{hidden} more</span>}
        {instances.length > 0 && (
          <span class="chip">
            <Icon name="instance" />
            {count(instances.length, "instance")}
          </span>
        )}
        {databases.length + instances.length === 0 && <span class="muted small">No workloads</span>}
      </div>
    </a>
  );
}
