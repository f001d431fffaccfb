import { useState } from "preact/hooks";

import { nativeRequest } from "#shared/contract/native-request.ts";
import type { HostSettings } from "#shared/contract/settings.ts";
import { capitalize } from "#web/data/formatting.ts";
import { useSnapshot } from "#web/data/live-state.ts";
import { useQuery } from "#web/data/query-hooks.ts";
import { Action, useHasRole, withLossPreview } from "#web/components/action-button.tsx";
import {
  assignmentsOf,
  Field,
  LinesField,
  SelectField,
  type FormValues,
} from "#web/components/form-fields.tsx";
import { Issues } from "#web/components/issue-list.tsx";
import { Card, Item, Loaded, Page } from "#web/components/page-layout.tsx";
import { Badge, RelativeTime, TextWithCode } from "#web/components/small-display-components.tsx";

type Setting = HostSettings["settings"][number];

const TOPICS = ["settings", "groups", "members"];
const ISSUE_KINDS = ["settings_rejected", "settings_differ", "restart_required"];
const REVISIONS_SHOWN_MAX = 5;
const ORIGINS: Readonly<Record<string, string>> = {
  cluster: "Set for the cluster",
  group: "Set for the host group",
  host: "Set for this host",
  file: "From the settings file",
  environment: "From the environment",
  flag: "From a flag",
};

export function Settings() {
  const issues = useSnapshot().issues.filter(({ kind }) => ISSUE_KINDS.includes(kind));
  return (
    <Page title="Settings" about="Agent settings for the whole cluster, a host group or one host.">
      <Issues issues={issues} />
      <div class="columns">
        <Stored />
        <History />
      </div>
      {useHasRole("operator") && <InEffect />}
    </Page>
  );
}

function textOf(value: Setting["value"]): string {
  return [value ?? []].flat().join(",");
}

/** Converts a scope, which is `cluster`, `group NAME` or `host NAME`, to the fields of a change. */
function changeRequest(scope: string, settings: Readonly<Record<string, string | null>>) {
  const [, kind, name] = /^(group|host) (.*)$/.exec(scope) ?? [];
  const body = { ...(kind !== undefined && { [kind]: name }), settings };
  return nativeRequest("PATCH /settings", { body });
}

function scopeText(scope: string): string {
  return scope === "cluster" ? "the cluster" : scope.replace(/^group/, "host group");
}

function Stored() {
  return (
    <Card title="Changed settings">
      <Loaded read={useQuery(nativeRequest("GET /settings"), TOPICS)}>
        {({ settings }) => (
          <>
            {settings.length === 0 && (
              <p class="muted">None. Each host uses its own settings and the defaults.</p>
            )}
            <ul class="list">
              {settings.map(({ scope, key, value }) => (
                <Item
                  key={`${scope} ${key}`}
                  title={`${key} = ${textOf(value)}`}
                  about={`For ${scopeText(scope)}`}
                >
                  <Action
                    label="Unset"
                    needs="admin"
                    ask={`Unset ${key} for ${scopeText(scope)}?`}
                    {...withLossPreview(() => changeRequest(scope, { [key]: null }))}
                    done={`${key} is unset`}
                  />
                </Item>
              ))}
            </ul>
          </>
        )}
      </Loaded>
    </Card>
  );
}

function History() {
  return (
    <Card title="History">
      <Loaded read={useQuery(nativeRequest("GET /settings/history"), TOPICS)}>
        {({ revisions }) => (
          <>
            {revisions.length === 0 && <p class="muted">No changes yet.</p>}
            <ul class="list">
              {revisions.slice(0, REVISIONS_SHOWN_MAX).map(({ revision, at_ms, by, changes }, at) => (
                <Item
                  key={revision}
                  title={changes
                    .map(
                      ({ key, to, scope }) =>
                        `${key} ${to === null ? "unset" : `= ${textOf(to)}`} for ${scopeText(scope)}`,
                    )
                    .join("; ")}
                  about={
                    <>
                      Revision {revision}, by {by}, <RelativeTime ms={at_ms} />
                    </>
                  }
                >
                  {at > 0 && (
                    <Action
                      label="Roll back to this"
                      needs="admin"
                      ask={`Restore the settings of revision ${revision}?`}
                      {...withLossPreview(() =>
                        nativeRequest("POST /settings/rollback", { body: { revision } }),
                      )}
                      done={`The settings of revision ${revision} are restored`}
                    />
                  )}
                </Item>
              ))}
            </ul>
          </>
        )}
      </Loaded>
    </Card>
  );
}

function InEffect() {
  const { hosts, host: servingHost, issues } = useSnapshot();
  const [host, setHost] = useState(servingHost);
  const [search, setSearch] = useState("");
  // A restart changes nothing in the registry. It ends the host's issue, so the key reloads the list then.
  const awaitsRestart = issues.some((one) => one.kind === "restart_required" && one.hosts.includes(host));
  return (
    <Card
      title="All settings"
      aside={
        <>
          <input
            type="search"
            aria-label="Search the settings"
            placeholder="Search"
            onInput={(event) => setSearch(event.currentTarget.value.toLowerCase())}
          />
          <select
            aria-label="Host to show"
            value={host}
            onChange={(event) => setHost(event.currentTarget.value)}
          >
            {hosts.map(({ name }) => (
              <option key={name}>{name}</option>
            ))}
          </select>
        </>
      }
    >
      <SettingsOfHost key={awaitsRestart} host={host} search={search} />
    </Card>
  );
}

function SettingsOfHost({ host, search }: { readonly host: string; readonly search: string }) {
  const query = useQuery(nativeRequest("GET /settings/effective", { query: { host } }), TOPICS);
  return (
    <Loaded read={query}>
      {({ hosts: [own] }) =>
        own === undefined ? (
          <p class="note warn">{host} is not responding.</p>
        ) : (
          <ul class="list">
            {own.settings
              .filter(({ key, description }) => `${key} ${description}`.toLowerCase().includes(search))
              .toSorted((a, b) => Number(a.host_only) - Number(b.host_only))
              .map((setting) => (
                <SettingItem key={setting.key} setting={setting} />
              ))}
          </ul>
        )
      }
    </Loaded>
  );
}

function SettingItem({ setting }: { readonly setting: Setting }) {
  const {
    key,
    description = "",
    value,
    origin,
    host_only: isHostOnly,
    needs_restart: needsRestart,
  } = setting;
  const change = (values: FormValues) =>
    changeRequest(values("scope"), { ...assignmentsOf(values("others")), [key]: values("value") });
  return (
    <Item
      title={
        <>
          {key} {textOf(value) !== "" && <code class="chip quiet">{textOf(value)}</code>}
        </>
      }
      about={<TextWithCode text={[capitalize(description), ORIGINS[origin]].filter(Boolean).join(" · ")} />}
    >
      {needsRestart && <Badge tone="warn">After a restart</Badge>}
      {isHostOnly ? (
        <span class="muted small">Set on the host only</span>
      ) : (
        <Action
          label="Change"
          needs="admin"
          ask={`Change ${key}`}
          {...withLossPreview(change)}
          done={`${key} is set`}
        >
          <p>
            <TextWithCode text={`${capitalize(description)}.`} />
          </p>
          <Field
            label="Value"
            name="value"
            defaultValue={textOf(value)}
            {...(Array.isArray(value) && { required: false, hint: "Separate the items with commas." })}
          />
          {key.startsWith("database.backup_s3_") && (
            <LinesField
              label="Other settings to change with it"
              name="others"
              isAssignments
              placeholder="database.backup_s3_bucket=backups"
              hint="One per line. The endpoint, bucket and key file are valid only together."
            />
          )}
          <ScopeField />
          {["file", "environment", "flag"].includes(origin) && (
            <p class="note warn">This host sets the value itself, which overrides a change made here.</p>
          )}
        </Action>
      )}
    </Item>
  );
}

function ScopeField() {
  const groups = useQuery(nativeRequest("GET /groups"), ["groups"]).value?.groups ?? [];
  const scopes = [
    "cluster",
    ...groups.map(({ name }) => `group ${name}`),
    ...useSnapshot().hosts.map(({ name }) => `host ${name}`),
  ];
  return (
    <SelectField label="For" name="scope">
      {scopes.map((scope) => (
        <option key={scope} value={scope}>
          {capitalize(scopeText(scope))}
        </option>
      ))}
    </SelectField>
  );
}
