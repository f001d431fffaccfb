import type { BackupList } from "#shared/contract/databases.ts";
import type { AgentStatus } from "#shared/contract/native-api.ts";
import { NATIVE, send } from "#web/data/api-client.ts";
import { useQuery, useWatched } from "#web/data/query-hooks.ts";
import { bytes, capitalize, count, formatList } from "#web/data/formatting.ts";
import { Action } from "#web/components/action-button.tsx";
import { Card, Empty, Item, Loaded, Page } from "#web/components/page-layout.tsx";
import { BackUpButton } from "#web/components/issue-list.tsx";
import { RelativeTime } from "#web/components/small-display-components.tsx";

const SHOWN_MAX = 10;

export function Backups() {
  const status = useWatched<AgentStatus>(`${NATIVE}/status`);
  const query = useQuery<BackupList>(`${NATIVE}/databases/backups`, ["jobs"]);
  return (
    <Page title="Backups" about="Backups of the cluster registry and of each database.">
      <Card
        title="Registry"
        aside={
          <Action
            label="Download"
            needs="admin"
            run={download}
            done="The backup is downloaded; keep it secret"
          />
        }
      >
        <Loaded read={status}>
          {({ agent, backups }) => (
            <>
              <p class="muted">
                A registry backup holds the hosts, users and configuration needed to recover a lost cluster.
                Every host keeps its own backups.{" "}
                {backups?.last_success_ms ? (
                  <>
                    The backup on {agent.name} was last up to date{" "}
                    <RelativeTime ms={backups.last_success_ms} />.
                  </>
                ) : (
                  `${agent.name} has no backup yet.`
                )}
              </p>
              {backups?.failure && <p class="note bad">{capitalize(backups.failure)}</p>}
            </>
          )}
        </Loaded>
      </Card>
      <Loaded read={query}>
        {({ backups, late, not_reached }) => (
          <>
            <UnreachableHostsNote hosts={not_reached} />
            {late.map(({ replicaset, name, error }) => (
              <p key={replicaset} class="note warn">
                The backup of {name ?? replicaset} is overdue{error === null ? "." : `: ${error}`}
              </p>
            ))}
            {backups.length === 0 && (
              <Empty icon="backup" title="No database backups">
                Backups run on a schedule, or when you click “Back up now” on a database's page.
              </Empty>
            )}
            <div class="column">
              {[...Map.groupBy(backups, ({ replicaset }) => replicaset)].map(([id, own]) => {
                const name = own[0]?.called;
                return (
                  <Card
                    key={id}
                    title={name ?? id}
                    aside={
                      <>
                        {count(own.length, "backup")} {name && <BackUpButton name={name} />}
                      </>
                    }
                  >
                    <BackupItems backups={own.slice(0, SHOWN_MAX)} />
                  </Card>
                );
              })}
            </div>
          </>
        )}
      </Loaded>
    </Page>
  );
}

export function UnreachableHostsNote({ hosts = [] }: { readonly hosts: readonly string[] | undefined }) {
  if (hosts.length === 0) return null;
  return (
    <p class="note warn">No response from {formatList(hosts)}: backups stored only there are not listed.</p>
  );
}

export function BackupItems({ backups }: Pick<BackupList, "backups">) {
  if (backups.length === 0) return <p class="muted">None yet.</p>;
  return (
    <ul class="list">
      {backups.map(({ id, at_ms, host, bytes: size }) => (
        <Item
          key={id}
          title={
            <span>
              <RelativeTime ms={at_ms} />, on {host}
            </span>
          }
          about={id}
        >
          <span class="muted">{bytes(size)}</span>
        </Item>
      ))}
    </ul>
  );
}

/** Downloads the registry backup with `fetch`, because a plain link would not send the session token. */
async function download(): Promise<void> {
  const response = await send("GET", `${NATIVE}/backup`);
  const link = document.createElement("a");
  link.download =
    /filename="(.+?)"/.exec(response.headers.get("content-disposition") ?? "")?.[1] ?? "registry.backup";
  link.href = URL.createObjectURL(await response.blob());
  link.click();
  URL.revokeObjectURL(link.href);
}
