import { placeText, rowsOf, type CoverageRow } from "#shared/contract/coverage-rows.ts";
import { nativeRequest } from "#shared/contract/native-request.ts";
import { count } from "#web/data/formatting.ts";
import { useQuery } from "#web/data/query-hooks.ts";

import { Card, Item, Loaded } from "./page-layout.tsx";
import { RelativeTime } from "./small-display-components.tsx";

const SHOWN_MAX = 100;

/** Every database, volume and disk with its newest backup, the least protected first. */
export function BackupCoverage() {
  const query = useQuery(nativeRequest("GET /backup-coverage"), ["jobs"]);
  return (
    <Card title="All data">
      <Loaded read={query}>
        {({ data, not_reached: unreached }) => {
          const rows = rowsOf(data).toSorted((a, b) => protectionOf(a) - protectionOf(b));
          return (
            <>
              {rows.length === 0 && <p class="muted">There are no databases, volumes or disks.</p>}
              {data.some(({ state }) => state === "lost") && (
                <p class="note bad">
                  Some data is lost. Run <code>muster backup restore-lost</code> to restore it.
                </p>
              )}
              <ul class="list">
                {rows.slice(0, SHOWN_MAX).map(({ kind, name, owner, newest }) => (
                  <Item
                    key={`${kind} ${name}`}
                    title={name}
                    about={owner.state === "present" ? kind : `${kind}, ${owner.state}`}
                  >
                    {newest === null ? (
                      <span>
                        {owner.needs_backup
                          ? `No backup${unreached.length > 0 ? " found" : ""}`
                          : "Needs no backup"}
                      </span>
                    ) : (
                      <span class="muted">
                        <RelativeTime ms={newest.at_ms} />, {placeText(newest)}
                      </span>
                    )}
                  </Item>
                ))}
              </ul>
              {rows.length > SHOWN_MAX && (
                <p class="muted">
                  <code>muster backup list</code> shows {count(rows.length - SHOWN_MAX, "more row")}.
                </p>
              )}
            </>
          );
        }}
      </Loaded>
    </Card>
  );
}

function protectionOf({ owner, newest }: CoverageRow): number {
  if (!owner.needs_backup) return 3;
  if (newest === null) return 0;
  return newest.place === "host" ? 1 : 2;
}
