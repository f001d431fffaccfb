import type { BackupList } from "#shared/contract/databases.ts";
import { nativeRequest } from "#shared/contract/native-request.ts";
import { backupNote, restoreBodyOf } from "#shared/lib/backup-choice.ts";
import { callApi, send } from "#web/data/api-client.ts";
import { useQuery, useWatched } from "#web/data/query-hooks.ts";
import { bytes, capitalize, count, formatList } from "#web/data/formatting.ts";
import { Action, withLossPreview } from "#web/components/action-button.tsx";
import { BackupCoverage } from "#web/components/backup-coverage.tsx";
import { Field } from "#web/components/form-fields.tsx";
import { Card, Empty, Item, Loaded, Page } from "#web/components/page-layout.tsx";
import { BackUpButton } from "#web/components/issue-list.tsx";
import { RelativeTime } from "#web/components/small-display-components.tsx";
import { useInstanceBackups, InstanceBackups } from "#web/components/instance-backups.tsx";

const SHOWN_MAX = 10;

export function Backups() {
  const status = useWatched(nativeRequest("GET /status"));
  const query = useQuery(nativeRequest("GET /databases/backups"), ["jobs"]);
  const ofInstances = useInstanceBackups().value?.backups ?? [];
  const instances = useWatched(ofInstances.length > 0 ? nativeRequest("GET /instances") : null).value
    ?.instances;
  return (
    <Page title="Backups" about="Backups of the cluster registry, of databases, volumes and disks.">
      <BackupCoverage />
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
                    title={name ? `Database ${name}` : `Deleted or unnamed database ${own[0]?.node}`}
                    aside={
                      <>
                        {count(own.length, "backup")} {name && <BackUpButton name={name} target={id} />}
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
      {instances &&
        [...Map.groupBy(ofInstances, (one) => one.instance_uuid)].map(([uuid, own]) => (
          <InstanceBackups
            key={uuid}
            title={`Instance ${own[0]?.instance}`}
            name={own[0]?.instance ?? uuid}
            uuid={instances.some((one) => one.uuid === uuid) ? uuid : null}
            backups={own.slice(0, SHOWN_MAX)}
          />
        ))}
    </Page>
  );
}

export function UnreachableHostsNote({ hosts = [] }: { readonly hosts: readonly string[] | undefined }) {
  if (hosts.length === 0) return null;
  return <p class="note warn">No listing from {formatList(hosts)}, so backups may be missing here.</p>;
}

export function BackupItems({ backups }: Pick<BackupList, "backups">) {
  if (backups.length === 0) return <p class="muted">None yet.</p>;
  return (
    <ul class="list">
      {backups.map(({ id, replicaset, called, node, at_ms, host, bytes: size, ...standing }) => (
        <Item
          key={id}
          title={
            <span>
              <RelativeTime ms={at_ms} />, on {host}
            </span>
          }
          about={[new Date(at_ms).toLocaleString(), backupNote({ id, ...standing })]
            .filter(Boolean)
            .join(" · ")}
        >
          <span class="muted">{bytes(size)}</span>
          {!called ? (
            <Action
              label="Restore"
              needs="admin"
              ask="Create a database from this backup"
              run={(values) => callApi("POST /databases", { body: { name: values("name"), from: id } })}
              done="The database is restored"
            >
              <Field label="Name" name="name" defaultValue={node} />
            </Action>
          ) : (
            <Action
              label="Restore"
              kind="danger"
              needs="admin"
              ask={`Restore ${called}?`}
              {...withLossPreview(() =>
                nativeRequest("POST /databases/:node/restore", {
                  node: replicaset,
                  body: restoreBodyOf({ id, ...standing }),
                }),
              )}
              done={`${called} is restored`}
            >
              <p>All replicas return to the data of {new Date(at_ms).toLocaleString()}.</p>
            </Action>
          )}
        </Item>
      ))}
    </ul>
  );
}

/** Downloads the registry backup with `fetch`, because a plain link would not send the session token. */
async function download(): Promise<void> {
  const response = await send(nativeRequest("GET /backup"));
  const link = document.createElement("a");
  link.download =
    /filename="(.+?)"/.exec(response.headers.get("content-disposition") ?? "")?.[1] ?? "registry.backup";
  link.href = URL.createObjectURL(await response.blob());
  link.click();
  URL.revokeObjectURL(link.href);
}
