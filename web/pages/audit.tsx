import { useState } from "preact/hooks";

import type { AuditEntry } from "#shared/contract/audit.ts";
import type { JobHead } from "#shared/contract/jobs.ts";
import { nativeRequest } from "#shared/contract/native-request.ts";
import { linkTo } from "#web/data/hash-route.ts";
import { useQuery } from "#web/data/query-hooks.ts";
import { operationTitle } from "#web/data/operation-titles.ts";
import { useHasRole } from "#web/components/action-button.tsx";
import { Card, Empty, Item, Loaded, Page } from "#web/components/page-layout.tsx";

const SHOWN_MAX = 200;

export function Audit() {
  const [about, setAbout] = useState("");
  const canRead = useHasRole("operator");
  const request = nativeRequest("GET /audit", { query: { limit: SHOWN_MAX, about: about || undefined } });
  const query = useQuery(canRead ? request : null, ["audit"]);
  const jobs = useQuery(canRead ? nativeRequest("GET /jobs") : null, ["jobs"]).value?.jobs ?? [];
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
                      <Entry
                        key={entry.id}
                        {...entry}
                        job={jobs.find(({ id }) => entry.objects.includes(`jobs/${id}`))}
                      />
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

/** `job` is the job that the change started or canceled, while it is still listed. */
function Entry(props: AuditEntry & { readonly job: JobHead | undefined }) {
  const { at_ms, user, host, request, action, objects, job } = props;
  // Commands have lower-case names, such as `job.cancel`. An entry that started a job has its operation's name.
  const hasStartedJob = job !== undefined && job.summary.includes(action);
  return (
    <Item
      title={
        hasStartedJob ? (
          <a href={linkTo("jobs", job.id)}>{job.title}</a>
        ) : (
          <>
            {operationTitle(action)}{" "}
            {objects.map((name) => (
              <span key={name} class="chip">
                {name}
              </span>
            ))}
          </>
        )
      }
      about={[`${user} via ${host}`, action, request].filter(Boolean).join(" · ")}
    >
      <span class="muted small">{new Date(at_ms).toLocaleTimeString()}</span>
    </Item>
  );
}
