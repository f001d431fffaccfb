import { traitsOf, type DatabaseAccess } from "#shared/contract/databases.ts";
import { nativeRequest } from "#shared/contract/native-request.ts";
import { useSnapshot } from "#web/data/live-state.ts";
import { useQuery, useWatched } from "#web/data/query-hooks.ts";
import { bytes, capitalize, count, duration, UNKNOWN, type Tone } from "#web/data/formatting.ts";
import { Action, withLossPreview } from "#web/components/action-button.tsx";
import { Field } from "#web/components/form-fields.tsx";
import { Card, DefinitionList, Loaded, Page } from "#web/components/page-layout.tsx";
import { BackUpButton, Issues } from "#web/components/issue-list.tsx";
import { Log } from "#web/components/log-viewer.tsx";
import {
  Badge,
  CopyableText,
  HostLink,
  Stat,
  RelativeTime,
} from "#web/components/small-display-components.tsx";
import { callApi } from "#web/data/api-client.ts";

import { BackupItems, UnreachableHostsNote } from "./backups.tsx";

type Node = DatabaseAccess["nodes"][number];

const PARENT_PAGE = ["Databases", "databases"] as const;
const STATES: Readonly<Record<Node["state"], readonly [Tone, string]>> = {
  writes: ["lead", "Primary"],
  follows: ["good", "Replicating"],
  waits: ["warn", "Not replicating"],
  off: ["quiet", "Off"],
  silent: ["bad", "Not responding"],
};
const SYNC_PHASES: Readonly<Record<NonNullable<Node["sync"]>["phase"], string>> = {
  waiting: "Not replicating",
  paused: "Not replicating",
  receiving: "Syncing",
  loading: "Loading",
  persisting: "Syncing",
};

export function Database({ name }: { readonly name: string }) {
  const query = useWatched(nativeRequest("GET /databases/sets/:set", { set: name }));
  const backups = useQuery(nativeRequest("GET /databases/backups"), ["jobs"]);
  const { issues } = useSnapshot();
  const set = query.value;
  if (set === null) {
    return (
      <Page title={name} under={PARENT_PAGE}>
        <Loaded read={query}>{() => null}</Loaded>
      </Page>
    );
  }
  const primary = set.nodes.find((node) => node.is_primary);
  const others = set.nodes.filter((node) => node !== primary);
  const healthy = set.nodes.filter(({ state }) => state === "writes" || state === "follows").length;
  const [tone, headline] = headlineOf(set, healthy);
  const own = issues.filter(
    ({ kind, subject }) => kind.startsWith("database_") && subject.split(/[ :]/)[0] === set.name,
  );
  return (
    <Page
      title={set.name}
      under={PARENT_PAGE}
      badge={<Badge tone={tone}>{headline}</Badge>}
      about={`${traitsOf(set.engine)?.title ?? capitalize(set.engine ?? "database")} ${primary?.version ?? ""} · ${set.promise === "safe" ? "Writes are acknowledged once a quorum of replicas has them" : "Writes are acknowledged immediately"}`}
      actions={<Actions {...set} />}
    >
      {query.error !== null && <p class="note warn">{capitalize(query.error)}</p>}
      <Issues issues={own} />
      <section class="card stats" aria-label="Statistics">
        <Stat
          label="Healthy replicas"
          value={`${healthy} of ${set.copies ?? set.nodes.length}`}
          about={primary ? `primary on ${primary.host}` : "no primary"}
        />
        <Stat
          label="Data"
          value={bytes(primary?.data_bytes)}
          about={set.disk_bytes === undefined ? "per replica" : `of ${bytes(set.disk_bytes)} per replica`}
        />
        <Stat
          label="Memory limit"
          value={
            set.memory_limit_bytes ? bytes(set.memory_limit_bytes) : set.engine === null ? UNKNOWN : "None"
          }
          about="per replica"
        />
        <Stat
          label="Data at risk"
          value={amount(set.at_risk, set.unit, set.promise === "safe" ? "None" : "Latest writes")}
          about="if the primary's host fails now"
        />
        <Stat
          label="Last backup"
          value={set.backup?.newest_ms ? <RelativeTime ms={set.backup.newest_ms} /> : "None"}
          about={scheduleOf(set)}
        />
      </section>
      <section class="zone">
        <header>
          <h2>Replicas</h2>
        </header>
        <div class={primary && others.length > 0 ? "flow" : ""}>
          {primary && <Replica key={primary.uuid} set={set} node={primary} />}
          <div class="followers">
            {others.map((node) => (
              <Replica key={node.uuid} set={set} node={node} />
            ))}
          </div>
        </div>
      </section>
      <div class="columns">
        <Connect {...set} />
        <Card title="Backups">
          <Loaded read={backups}>
            {(all) => (
              <>
                <UnreachableHostsNote hosts={all.not_reached} />
                <BackupItems
                  backups={all.backups.filter((one) => one.replicaset === set.replicaset).slice(0, 5)}
                />
              </>
            )}
          </Loaded>
        </Card>
      </div>
      <Log of={set.nodes.map(({ uuid, host }) => ({ kind: "database", name: uuid, host, label: host }))} />
    </Page>
  );
}

function headlineOf({ writes, nodes }: DatabaseAccess, healthy: number): readonly [Tone, string] {
  if (writes.state === "unknown") return ["bad", "State unknown"];
  if (!nodes.some(({ takes_writes }) => takes_writes)) return ["bad", "Not accepting writes"];
  return healthy < nodes.length ? ["warn", "Degraded"] : ["good", "Serving"];
}

function scheduleOf({ backup, backup_interval_h: hours }: DatabaseAccess): string {
  if (!hours) return "not scheduled";
  const interval = hours === 24 ? "daily" : hours === 1 ? "hourly" : `every ${hours} hours`;
  if (backup?.error) return `${interval}; the last attempt failed`;
  return backup?.late ? `${interval}; overdue` : `scheduled ${interval}`;
}

function stateOf({ state, sync, is_primary: isPrimary, unseen_s: unseenS }: Node): readonly [Tone, string] {
  if (unseenS !== undefined)
    return ["bad", unseenS === null ? "Unknown" : `Unknown, last seen ${duration(unseenS * 1000)} ago`];
  if (sync !== undefined) return ["warn", SYNC_PHASES[sync.phase]];
  return isPrimary && state === "waits" ? ["bad", "Primary, refusing writes"] : STATES[state];
}

function amount(n: number | null, unit: DatabaseAccess["unit"], none: string): string {
  if (n === null) return UNKNOWN;
  if (n === 0) return none;
  return unit === "changes" ? count(n, "change") : bytes(n);
}

function Actions({ name, replicaset, nodes, copies: replicas }: DatabaseAccess) {
  return (
    <>
      <Action
        label="Scale"
        needs="operator"
        ask={`Change the number of replicas of ${name}`}
        {...withLossPreview((values) =>
          nativeRequest("POST /databases/sets/:set/scale", {
            set: replicaset,
            body: { replicas: Number(values("replicas")) },
          }),
        )}
        done={`${name} is scaled`}
      >
        <Field
          label="Replicas"
          name="replicas"
          type="number"
          min={1}
          defaultValue={String(replicas ?? nodes.length)}
        />
      </Action>
      <BackUpButton name={name} target={nodes[0]?.uuid ?? name} />
    </>
  );
}

function Replica({ set, node }: { readonly set: DatabaseAccess; readonly node: Node }) {
  const { host, address, state, lag, sync, error, warning } = node;
  const [tone, text] = stateOf(node);
  return (
    <div class={`tile ${tone}`} role="group" aria-label={`Replica on ${host}`}>
      <div class="row">
        <div class="grow">
          <div class="row">
            <h3>
              <HostLink name={host} />
            </h3>
            <Badge tone={tone}>{text}</Badge>
          </div>
          <p class="muted small under">
            {address}
            {state === "follows" && lag !== null && ` · ${amount(lag, set.unit, "no")} lag`}
            {state === "follows" &&
              Boolean(node.unreplayed_bytes) &&
              ` · ${bytes(node.unreplayed_bytes)} to replay`}
            {sync && ` · ${sync.summary}`}
          </p>
        </div>
        {state === "follows" && (
          <Action
            label="Make primary"
            needs="operator"
            ask={`Switch the primary of ${set.name} to ${host}?`}
            run={() =>
              callApi("POST /databases/sets/:set/switch", { set: set.replicaset, body: { to: host } })
            }
            done={`The primary of ${set.name} is now on ${host}`}
          >
            <p>Writes pause until this replica has caught up. Applications reconnect to the same address.</p>
          </Action>
        )}
      </div>
      {sync?.restart_reason && <p class="muted small">{capitalize(sync.restart_reason)}</p>}
      {(error ?? warning) && <p class="muted small">{capitalize(error ?? warning ?? "")}</p>}
    </div>
  );
}

function Connect({ urls, sentinels, password, port, read_port, user, dbname }: DatabaseAccess) {
  const masked = (url: string) => url.replace(/(:\/\/[^:/@]*:|^[^:/@]+:(?!\/\/)).*@/, "$1••••••@");
  return (
    <Card title="Connect" aside={port !== null && "Every host proxies connections to the primary"}>
      <div class="stack tight">
        {urls.slice(0, 3).map((url, at) => (
          <CopyableText key={url} text={url} shown={masked(url)} what={`connection string ${at + 1}`} />
        ))}
      </div>
      <DefinitionList
        of={{
          Database: dbname,
          User: user,
          Password: password === null ? null : "Included when you copy a connection string",
          "Read port": read_port,
          Sentinels: sentinels.slice(0, 5).join(", "),
        }}
      />
    </Card>
  );
}
