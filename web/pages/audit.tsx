import { useState } from "preact/hooks";

import type { AuditEntry } from "#shared/contract/audit.ts";
import { NATIVE, path } from "#web/data/api-client.ts";
import { useQuery } from "#web/data/query-hooks.ts";
import { operationTitle } from "#web/data/operation-titles.ts";
import { useHasRole } from "#web/components/action-button.tsx";
import { Card, Empty, Item, Loaded, Page } from "#web/components/page-layout.tsx";

const SHOWN_MAX = 200;

export function Audit() {
  const [about, setAbout] = useState("");
  const canRead = useHasRole("operator");
  const url = NATIVE + path`/audit?limit=${SHOWN_MAX}` + (about === "" ? "" : path`&about=${about}`);
  const query = useQuery<{ entries: AuditEntry[] }>(canRead ? url : null, ["audit"]);
  const dayOf = ({ at_ms }: AuditEntry) => new Date(at_ms).toLocaleDateString([], { dateStyle: "full" });
  return (
    <Page
      title="Audit"
      about="Who changed what, and through which host."
      actions={
        canRead && (
          <input
            type="search"
            aria-label="Search the audit log"
            placeholder="Search"
            onInput={(event) => setAbout(event.currentTarget.value)}
          />
        )
      }
    >
      {canRead ? (
        <Loaded read={query}>
          {({ entries }) =>
            entries.length === 0 ? (
              <Empty icon="audit" title="Nothing found">
                The audit log has no matching entries.
              </Empty>
            ) : (
              [...Map.groupBy(entries.toReversed(), dayOf)].map(([day, all]) => (
                <Card key={day} title={day}>
                  <ul class="list">
                    {all.map((entry) => (
                      <Entry key={entry.id} {...entry} />
                    ))}
                  </ul>
                </Card>
              ))
            )
          }
        </Loaded>
      ) : (
        <Empty icon="audit" title="Access denied">
          Only operators and administrators can read the audit log.
        </Empty>
      )}
    </Page>
  );
}

function Entry({ at_ms, user, host, request, action, objects }: AuditEntry) {
  const what = operationTitle(action);
  return (
    <Item
      title={
        <>
          {what}{" "}
          {objects.map((name) => (
            <span key={name} class="chip">
              {name}
            </span>
          ))}
        </>
      }
      about={[`${user} via ${host}`, action, request].filter(Boolean).join(" · ")}
    >
      <span class="muted small">{new Date(at_ms).toLocaleTimeString()}</span>
    </Item>
  );
}
