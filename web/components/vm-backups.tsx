import type { InstanceBackupList } from "#shared/contract/workloads.ts";
import { call, NATIVE, path } from "#web/data/api-client.ts";
import { bytes } from "#web/data/formatting.ts";
import { useQueryAt, type QueryResult } from "#web/data/query-hooks.ts";

import { Action, withLossPreview } from "./action-button.tsx";
import { Card, Item } from "./page-layout.tsx";
import { RelativeTime } from "./small-display-components.tsx";

export function useVmBackups(isNeeded = true): QueryResult<InstanceBackupList> {
  return useQueryAt<InstanceBackupList>(isNeeded ? `${NATIVE}/instance-backups` : null, ["jobs"]);
}

/** One VM's backups. `uuid` is null if the VM has been deleted. */
export function VmBackups(props: {
  readonly title: string;
  readonly name: string;
  readonly uuid: string | null;
  readonly backups: InstanceBackupList["backups"];
}) {
  const { title, name, uuid, backups } = props;
  const url = uuid && NATIVE + path`/instances/${uuid}`;
  return (
    <Card
      title={title}
      aside={
        url === null ? (
          "Deleted"
        ) : (
          <Action
            label="Back up now"
            needs="operator"
            run={() => call("POST", `${url}/snapshot`)}
            done={`${name} is backed up`}
          />
        )
      }
    >
      {backups.length === 0 && <p class="muted">None yet.</p>}
      <ul class="list">
        {backups.map(({ id, at_ms, kind, bytes: size }) => (
          <Item
            key={id}
            title={<RelativeTime ms={at_ms} />}
            about={`${new Date(at_ms).toLocaleString()} · ${kind === "scheduled" ? "scheduled" : "kept until deleted"}`}
          >
            <span class="muted">{bytes(size)}</span>
            {url === null ? (
              <Action
                label="Restore"
                needs="admin"
                ask={`Create ${name} again from this backup?`}
                run={() => call("POST", `${NATIVE}/instances`, { name, from: id })}
                done={`${name} is restored`}
              />
            ) : (
              <Action
                label="Restore"
                kind="danger"
                needs="admin"
                ask={`Restore ${name}?`}
                {...withLossPreview(() => ({ method: "POST", path: `${url}/restore`, body: { backup: id } }))}
                done={`${name} is restored`}
              >
                <p>The VM's disks return to their state of {new Date(at_ms).toLocaleString()}.</p>
              </Action>
            )}
          </Item>
        ))}
      </ul>
    </Card>
  );
}
