import { nativeRequest } from "#shared/contract/native-request.ts";
import type { InstanceBackupList } from "#shared/contract/workloads.ts";
import { backupNote, restoreBodyOf } from "#shared/lib/backup-choice.ts";
import { callApi } from "#web/data/api-client.ts";
import { bytes } from "#web/data/formatting.ts";
import { useQuery, type QueryResult } from "#web/data/query-hooks.ts";

import { Action, withLossPreview } from "./action-button.tsx";
import { Card, Item } from "./page-layout.tsx";
import { RelativeTime } from "./small-display-components.tsx";

export function useInstanceBackups(isNeeded = true): QueryResult<InstanceBackupList> {
  return useQuery(isNeeded ? nativeRequest("GET /instance-backups") : null, ["jobs"]);
}

/** One instance's backups. `uuid` is null if the instance has been deleted. */
export function InstanceBackups(props: {
  readonly title: string;
  readonly name: string;
  readonly uuid: string | null;
  readonly backups: InstanceBackupList["backups"];
}) {
  const { title, name, uuid, backups } = props;
  return (
    <Card
      title={title}
      aside={
        uuid === null ? (
          "Deleted"
        ) : (
          <Action
            label="Back up now"
            needs="operator"
            run={() => callApi("POST /instances/:instance/snapshot", { instance: uuid })}
            done={`${name} is backed up`}
          />
        )
      }
    >
      {backups.length === 0 && <p class="muted">None yet.</p>}
      <ul class="list">
        {backups.map(({ id, at_ms, kind, bytes: size, ...standing }) => (
          <Item
            key={id}
            title={<RelativeTime ms={at_ms} />}
            about={[
              new Date(at_ms).toLocaleString(),
              kind === "scheduled" ? "scheduled" : "kept until deleted",
              backupNote({ id, ...standing }),
            ]
              .filter(Boolean)
              .join(" · ")}
          >
            <span class="muted">{bytes(size)}</span>
            {uuid === null ? (
              <Action
                label="Restore"
                needs="admin"
                ask={`Create ${name} again from this backup?`}
                run={() => callApi("POST /instances", { body: { name, from: id } })}
                done={`${name} is restored`}
              />
            ) : (
              <Action
                label="Restore"
                kind="danger"
                needs="admin"
                ask={`Restore ${name}?`}
                {...withLossPreview(() =>
                  nativeRequest("POST /instances/:instance/restore", {
                    instance: uuid,
                    body: restoreBodyOf({ id, ...standing }),
                  }),
                )}
                done={`${name} is restored`}
              >
                <p>
                  The instance's disks and volumes return to their state of {new Date(at_ms).toLocaleString()}
                  .
                </p>
              </Action>
            )}
          </Item>
        ))}
      </ul>
    </Card>
  );
}
