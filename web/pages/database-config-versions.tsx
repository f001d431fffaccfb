import { useState } from "preact/hooks";

import type { ConfigurationVersion, VersionDiff } from "#shared/contract/tarantool-orchestrator.ts";
import { useQueryAt } from "#web/data/query-hooks.ts";
import { capitalize, count, formatList } from "#web/data/formatting.ts";
import { Action, withLossPreview } from "#web/components/action-button.tsx";
import { Card, DefinitionList, Item, Loaded, Page } from "#web/components/page-layout.tsx";
import { Badge, RelativeTime } from "#web/components/small-display-components.tsx";

const API = "/api/v1";
const CONFIG_TOPICS = [
  "zones",
  "weights",
  "nodes",
  "replicaSets",
  "routers",
  "shardings",
  "configVersions",
  "masters",
];
const KINDS: Readonly<Record<string, string>> = {
  zones: "Zone",
  nodes: "Database node",
  replicaSets: "Replica set",
  routers: "Router",
  shardings: "Sharding",
  weights: "Distances between zones",
};
const FIELDS: Readonly<Record<string, string>> = {
  master: "primary",
  promise: "durability",
  copies: "replicas",
};
const VERSIONS_PER_PAGE = 5;

type Content = Pick<ConfigurationVersion, "zones" | "nodes" | "replicasets">;

function useData<T>(url: string | null, topics: readonly string[]) {
  const { value, error } = useQueryAt<{ data: T }>(url && API + url, topics);
  return { value: value?.data ?? null, error };
}

function useVersion(version: number) {
  return useData<ConfigurationVersion>(version > 0 ? `/version/${version}?logins=masked` : null, []);
}

export function Configuration() {
  const query = useData<VersionDiff>("/version/diff", CONFIG_TOPICS);
  return (
    <Page
      title="Database topology"
      about="Changes to zones, database nodes and replica sets are staged, and take effect when you apply them."
    >
      <Loaded read={query}>{(diff) => <Versions {...diff} />}</Loaded>
    </Page>
  );
}

function Versions({ version, changes, warnings = [] }: VersionDiff) {
  const [shown, setShown] = useState(VERSIONS_PER_PAGE);
  const applied = useVersion(version).value;
  const staged = {
    zones: useData<Content["zones"]>("/zone", CONFIG_TOPICS).value ?? [],
    nodes: useData<Content["nodes"]>("/registry/node?logins=masked", CONFIG_TOPICS).value ?? {},
    replicasets: useData<Content["replicasets"]>("/replicaset?logins=masked", CONFIG_TOPICS).value ?? {},
  };
  const apply = changes.length > 0 && (
    <Action
      label="Apply"
      kind="primary"
      needs="admin"
      ask={`Apply ${count(changes.length, "change")} as topology version ${version + 1}?`}
      {...withLossPreview(() => ({ method: "POST", path: `${API}/version` }))}
      done="The changes are applied"
    >
      <p>The new topology takes effect for all databases.</p>
    </Action>
  );
  return (
    <>
      <div class="columns even">
        <Card title="Applied" aside={version > 0 && <Badge tone="good">Version {version}</Badge>}>
          {applied === null ? (
            <p class="muted">{version === 0 && "No topology has been applied yet."}</p>
          ) : (
            <Summary {...applied} />
          )}
        </Card>
        <Card
          title="Staged"
          aside={
            <Badge tone={changes.length > 0 ? "warn" : "quiet"}>
              {changes.length > 0 ? count(changes.length, "change") : "No changes"}
            </Badge>
          }
        >
          <Summary {...staged} />
        </Card>
      </div>
      {changes.length > 0 && (
        <Card title={`Staged changes for topology version ${version + 1}`} aside={apply}>
          <ul class="list">
            {changes.map(({ what, id, op, fields }) => (
              <Item
                key={`${what} ${id}`}
                title={`${KINDS[what] ?? what} ${nameIn(staged, what, id) ?? (applied && nameIn(applied, what, id)) ?? id}`}
                about={fields.map((field) => FIELDS[field] ?? field).join(", ")}
              >
                <Badge tone="quiet">{capitalize(op)}</Badge>
              </Item>
            ))}
          </ul>
          {warnings.map((text) => (
            <p key={text} class="note warn">
              {capitalize(text)}
            </p>
          ))}
        </Card>
      )}
      {version > 0 && (
        <Card
          title="Topology versions"
          aside={
            shown < version && (
              <button type="button" onClick={() => setShown(shown + VERSIONS_PER_PAGE)}>
                Show older
              </button>
            )
          }
        >
          <ul class="list">
            {Array.from({ length: Math.min(shown, version) }, (_, back) => (
              <Version key={version - back} version={version - back} isApplied={back === 0} />
            ))}
          </ul>
        </Card>
      )}
    </>
  );
}

function nameIn({ zones, nodes, replicasets }: Content, what: string, id: string): string | undefined {
  if (what === "zones") return zones.find((zone) => String(zone.id) === id)?.name;
  if (what === "replicaSets") return Object.values(replicasets[id] ?? {})[0]?.name;
  const node = nodes[id];
  return node && `${node.name} on ${node.hostname}`;
}

function Summary({ zones, nodes, replicasets }: Content) {
  const sets = Object.entries(replicasets).map(([id, set]) => {
    const replicas = Object.values(set);
    return (
      <div key={id}>
        {replicas[0]?.name}{" "}
        <div class="muted small">on {formatList(replicas.map(({ hostname }) => hostname).toSorted())}</div>
      </div>
    );
  });
  return (
    <DefinitionList
      of={{
        Zones: formatList(zones.map(({ name }) => name)) || "None",
        "Database nodes": String(Object.keys(nodes).length),
        "Replica sets": sets.length > 0 ? sets : "None",
      }}
    />
  );
}

function Version({ version, isApplied }: { readonly version: number; readonly isApplied: boolean }) {
  const { value, error } = useVersion(version);
  const about = value && (
    <>
      <RelativeTime ms={value.created_at_ms} /> · {count(value.zones.length, "zone")},{" "}
      {count(Object.keys(value.replicasets).length, "replica set")}
      {value.restores !== undefined && ` · rollback to version ${value.restores}`}
    </>
  );
  return (
    <Item title={`Version ${version}`} about={about ?? error}>
      {isApplied && <Badge tone="good">Applied</Badge>}
      {!isApplied && value && (
        <Action
          label="Roll back"
          needs="admin"
          ask={`Roll back to topology version ${version}?`}
          {...withLossPreview(() => ({ method: "POST", path: `${API}/version/${version}/rollback` }))}
          done={`Rolled back to topology version ${version}`}
        >
          <p>
            A rollback applies this topology as a new version and discards the staged changes. Replica sets
            switch back to the primaries that this topology specifies. Databases that were created on the
            Databases page, or with <code>muster databases create</code>, are not affected.
          </p>
          <Summary {...value} />
        </Action>
      )}
    </Item>
  );
}
