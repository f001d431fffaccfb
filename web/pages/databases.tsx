import { useState } from "preact/hooks";

import { traitsOf, type DatabaseList } from "#shared/contract/databases.ts";
import { nativeRequest, type BodyOf } from "#shared/contract/native-request.ts";
import { useSnapshot } from "#web/data/live-state.ts";
import { linkTo } from "#web/data/hash-route.ts";
import { useWatched } from "#web/data/query-hooks.ts";
import { bytes, capitalize, count } from "#web/data/formatting.ts";
import { Action } from "#web/components/action-button.tsx";
import { SelectField, Field, numberOrNone, type FormValues } from "#web/components/form-fields.tsx";
import { Empty, Loaded, Page } from "#web/components/page-layout.tsx";
import { ShardingOverview } from "#web/components/sharding-overview.tsx";
import { Badge } from "#web/components/small-display-components.tsx";
import { callApi } from "#web/data/api-client.ts";

type DatabaseNode = DatabaseList["databases"][number];

export function Databases() {
  const query = useWatched(nativeRequest("GET /databases"));
  return (
    <Page
      title="Databases"
      about="Each database has replicas on separate hosts. One replica is the primary."
      actions={<Create />}
    >
      <Loaded read={query}>
        {({ databases }) => {
          const sets = [...Map.groupBy(databases, ({ replicaset }) => replicaset)];
          const byName = Map.groupBy(sets, ([, replicas]) => replicas[0]?.called);
          const unassigned = databases.filter(({ replicaset }) => replicaset === null).length;
          if (databases.length === 0)
            return (
              <Empty icon="database" title="No databases yet">
                When you create a database, the cluster selects its hosts, replicates it and backs it up.
              </Empty>
            );
          return (
            <>
              <div class="tiles">
                {sets.map(
                  ([id, replicas]) =>
                    id !== null && (
                      <Tile
                        key={id}
                        id={id}
                        replicas={replicas}
                        isNameUnique={byName.get(replicas[0]?.called)?.length === 1}
                      />
                    ),
                )}
              </div>
              {unassigned > 0 && (
                <p class="note quiet">
                  {count(unassigned, "database node is", "database nodes are")} not in a replica set;{" "}
                  <code>muster nodes</code> lists them.
                </p>
              )}
            </>
          );
        }}
      </Loaded>
      <ShardingOverview isSharded={query.value?.sharded === true} />
    </Page>
  );
}

interface TileProps {
  readonly id: string;
  readonly replicas: readonly DatabaseNode[];
  readonly isNameUnique: boolean;
}

function Tile({ id, replicas, isNameUnique }: TileProps) {
  const primary = replicas.find(({ takes_writes }) => takes_writes === true);
  const { called, name, engine = "", version } = primary ?? replicas[0] ?? {};
  const isHealthy = replicas.every(({ takes_writes, error }) => takes_writes !== null && error === null);
  // A primary may be writable and still refuse writes, as without its write quorum.
  const isRefusing = useSnapshot().issues.some(
    ({ kind, severity, subject }) =>
      kind.startsWith("database_") && severity === "critical" && subject.split(" ")[0] === (called ?? id),
  );
  const tone = primary === undefined || isRefusing ? "bad" : isHealthy ? "good" : "warn";
  return (
    <a class={`tile ${tone}`} href={linkTo("databases", isNameUnique ? (called ?? id) : id)}>
      <div class="row">
        <h2 class="grow">{called ?? name}</h2>
        <Badge tone={tone}>{{ bad: "Not accepting writes", warn: "Degraded", good: "Serving" }[tone]}</Badge>
      </div>
      <p class="muted small">
        {traitsOf(engine)?.title ?? capitalize(engine)} {version} · {bytes(primary?.data_bytes)}
      </p>
      <div class="row chips">
        {replicas.map(({ uuid, host, takes_writes }) => (
          <span key={uuid} class={`chip ${takes_writes === null ? "bad" : takes_writes ? "lead" : ""}`}>
            {host}
            {takes_writes === null ? " · not responding" : takes_writes && " · primary"}
          </span>
        ))}
      </div>
    </a>
  );
}

function Create() {
  const create = (values: FormValues) => {
    const diskGib = numberOrNone(values("disk"));
    return callApi("POST /databases", {
      body: {
        name: values("name"),
        engine: values("engine"),
        replicas: numberOrNone(values("replicas")),
        durability: values("durability") as BodyOf<"POST /databases">["durability"],
        memory_mb: numberOrNone(values("memory")),
        disk_mb: diskGib && diskGib * 1024,
        extensions: values("extensions").match(/[^\s,]+/g) ?? undefined,
        version: numberOrNone(values("version")),
      },
    });
  };
  return (
    <Action
      label="Create database"
      kind="primary"
      needs="admin"
      ask="Create a database"
      run={create}
      done="The database is ready"
    >
      <CreateFields />
    </Action>
  );
}

const DURABILITIES = {
  safe: "Safe: wait for a quorum of replicas",
  fast: "Fast: a failover can lose the latest writes",
};

function CreateFields() {
  const { hosts } = useSnapshot();
  const [engine, setEngine] = useState("");
  const { hasStorageFields = false } = traitsOf(engine) ?? {};
  return (
    <>
      <Field label="Name" name="name" hint="Applications use this name to find the database." />
      <SelectField
        label="Engine"
        name="engine"
        hint="The engine must be installed on the hosts."
        onChoose={setEngine}
      >
        <option value="redis">Redis</option>
        <option value="valkey">Valkey</option>
        <option value="tarantool">Tarantool</option>
        <option value="postgres">PostgreSQL</option>
      </SelectField>
      <Field
        label="Replicas"
        hint="Including the primary. By default, the database has three as soon as the cluster has three hosts."
        name="replicas"
        type="number"
        min={1}
        max={hosts.length}
        required={false}
        placeholder={String(Math.min(3, hosts.length))}
      />
      <SelectField label="Durability" name="durability">
        {Object.entries(DURABILITIES).map(([value, label]) => (
          <option key={value} value={value}>
            {label}
          </option>
        ))}
      </SelectField>
      {hasStorageFields && (
        <>
          <Field
            label="Memory (MiB)"
            name="memory"
            type="number"
            min={1}
            required={false}
            placeholder="512"
          />
          <Field
            label="Disk (GiB)"
            hint="Reserved on each replica's host."
            name="disk"
            type="number"
            min={1}
            required={false}
            placeholder="2"
          />
          <Field label="Extensions" hint="Separated by commas." name="extensions" required={false} />
          <Field
            label="Major version"
            hint="By default, the newest that enough hosts have."
            name="version"
            type="number"
            min={1}
            required={false}
          />
        </>
      )}
    </>
  );
}
