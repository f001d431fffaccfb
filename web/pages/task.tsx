import { useState } from "preact/hooks";

import { nativeRequest } from "#shared/contract/native-request.ts";
import type { RunView } from "#shared/contract/tasks.ts";
import { capitalize, count, duration } from "#web/data/formatting.ts";
import { useSnapshot } from "#web/data/live-state.ts";
import { plainOutput } from "#web/data/log-lines.ts";
import { useQuery, useWatched } from "#web/data/query-hooks.ts";
import { useHasRole } from "#web/components/action-button.tsx";
import { Issues } from "#web/components/issue-list.tsx";
import { Card, DefinitionList, Item, Loaded, Page } from "#web/components/page-layout.tsx";
import { HostLink, Output, RelativeTime } from "#web/components/small-display-components.tsx";
import { currentRunOf, RunBadge, RunButton, Schedule, TASK_TOPICS } from "#web/components/task-list.tsx";
import { imageLabel } from "#web/components/workload-fields.tsx";

const hasOutput = ({ status, host }: RunView): boolean =>
  host !== null && status !== "pending" && status !== "starting";

export function Task({ name }: { readonly name: string }) {
  const query = useQuery(nativeRequest("GET /tasks/:task", { task: name }), TASK_TOPICS);
  const issues = useSnapshot().issues.filter(
    ({ kind, subject }) => kind.startsWith("task_") && subject === name,
  );
  const mayReadLogs = useHasRole("admin");
  const [chosen, choose] = useState<number | null>(null);
  const current = query.value && currentRunOf(query.value);
  const readable = mayReadLogs ? (query.value?.runs.filter(hasOutput) ?? []) : [];
  const shown = readable.find(({ id }) => id === chosen) ?? readable[0];
  return (
    <Page
      title={name}
      under={["Applications", "applications"]}
      badge={current && <RunBadge status={current.status} />}
      actions={query.value && <RunButton task={query.value} kind="primary" />}
    >
      <Issues issues={issues} />
      <Loaded read={query}>
        {(task) => (
          <div class="columns">
            <Card title="Runs">
              {task.runs.length === 0 && <p class="muted">No runs yet.</p>}
              <ul class="list">
                {task.runs.map((run) => (
                  <Item
                    key={run.id}
                    title={
                      <>
                        <span id={`run-${run.id}`}>Run {run.number}</span>
                        <RunBadge status={run.status} />
                      </>
                    }
                    about={<RunFacts {...run} />}
                  >
                    {readable.includes(run) && (
                      <button
                        type="button"
                        aria-pressed={run === shown}
                        aria-describedby={`run-${run.id}`}
                        onClick={() => {
                          choose(run.id);
                          document.querySelector(".output")?.scrollIntoView({ block: "nearest" });
                        }}
                      >
                        Log
                      </button>
                    )}
                  </Item>
                ))}
              </ul>
            </Card>
            <div class="column">
              <Card title="Details">
                <DefinitionList
                  of={{
                    Schedule: <Schedule {...task} />,
                    "Next run": task.next_ms !== null && (
                      <>
                        {new Date(task.next_ms).toLocaleString()}, <RelativeTime ms={task.next_ms} isDue />
                      </>
                    ),
                    Timeout: duration(task.timeout_s * 1000),
                    Image: imageLabel(task.image),
                  }}
                />
              </Card>
              {shown && <RunLog {...shown} />}
            </div>
          </div>
        )}
      </Loaded>
    </Page>
  );
}

function RunFacts(run: RunView) {
  const { status, reason, by, host, started_ms: startedMs, ended_ms: endedMs, missed_count: missed } = run;
  const tookMs = startedMs === null || endedMs === null ? 0 : endedMs - startedMs;
  return (
    <>
      <RelativeTime ms={startedMs ?? run.due_ms} /> · {by === null ? "scheduled" : `by ${by}`}
      {host !== null && (
        <>
          {" · on "}
          <HostLink name={host} />
        </>
      )}
      {tookMs >= 1000 && (
        <>
          {" "}
          · <span class="whole">took {duration(tookMs)}</span>
        </>
      )}
      {missed > 1 && ` · missed ${count(missed, "time")}`}
      {reason && <div class={status === "failed" ? "fault" : ""}>{capitalize(reason)}</div>}
    </>
  );
}

function RunLog({ id, number }: RunView) {
  const query = useWatched(nativeRequest("GET /runs/:run/log", { run: id, query: { lines: 100 } }));
  const title = `Log of run ${number}`;
  return (
    <Card title={title}>
      <Loaded read={query}>{({ text }) => <Output text={plainOutput(text)} label={title} />}</Loaded>
    </Card>
  );
}
