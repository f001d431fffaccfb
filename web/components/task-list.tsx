import { nativeRequest } from "#shared/contract/native-request.ts";
import { isActiveRun } from "#shared/lib/run-status.ts";
import type { RunView, TaskView } from "#shared/contract/tasks.ts";
import { callApi } from "#web/data/api-client.ts";
import { capitalize, type Tone } from "#web/data/formatting.ts";
import { linkTo } from "#web/data/hash-route.ts";
import { useQuery } from "#web/data/query-hooks.ts";

import { Action } from "./action-button.tsx";
import { Card, Item } from "./page-layout.tsx";
import { Badge, RelativeTime } from "./small-display-components.tsx";

export const TASK_TOPICS = ["tasks", "runs"];
const TONES: Readonly<Record<RunView["status"], Tone>> = {
  pending: "busy",
  starting: "busy",
  running: "busy",
  succeeded: "good",
  failed: "bad",
  stopped: "quiet",
  missed: "warn",
};

export function useTasks() {
  return useQuery(nativeRequest("GET /tasks"), TASK_TOPICS);
}

/** The run that stands for a task: the active one, or else the newest. */
export const currentRunOf = ({ runs }: TaskView): RunView | undefined => runs.find(isActiveRun) ?? runs[0];

export function RunBadge({ status }: Pick<RunView, "status">) {
  return <Badge tone={TONES[status]}>{capitalize(status)}</Badge>;
}

export function Schedule({ schedule, time_zone: zone }: TaskView) {
  if (schedule === null) return <>On request</>;
  return (
    <>
      <code class="whole">{schedule}</code> ({zone})
    </>
  );
}

/** Starts a run of a task, or stops the active one. */
export function RunButton({
  task,
  kind,
  about,
}: {
  readonly task: TaskView;
  readonly kind?: "primary";
  readonly about?: string;
}) {
  const { name, runs } = task;
  const active = runs.find(isActiveRun);
  return active === undefined ? (
    <Action
      key="run"
      label="Run now"
      needs="operator"
      {...(kind && { kind })}
      {...(about && { about })}
      ask={`Run ${name} now?`}
      run={() => callApi("POST /tasks/:task/runs", { task: name })}
      done={`A run of ${name} is started`}
    >
      <p>The task's command runs once. Its schedule stays the same.</p>
    </Action>
  ) : (
    <Action
      key={active.id}
      label="Stop"
      kind="danger"
      needs="operator"
      {...(about && { about })}
      ask={`Stop run ${active.number} of ${name}?`}
      run={() => callApi("POST /runs/:run/stop", { run: active.id })}
      done={`Run ${active.number} of ${name} is stopped`}
    >
      <p>The command is interrupted, and this run is not repeated.</p>
    </Action>
  );
}

export function TaskList({ tasks }: { readonly tasks: readonly TaskView[] }) {
  if (tasks.length === 0) return null;
  return (
    <Card title="Tasks">
      <ul class="list">
        {tasks.map((task) => (
          <TaskItem key={task.id} {...task} />
        ))}
      </ul>
    </Card>
  );
}

function TaskItem(task: TaskView) {
  const { id, name, next_ms: nextMs } = task;
  const run = currentRunOf(task);
  return (
    <Item
      title={
        <>
          <a id={`task-${id}`} href={linkTo("tasks", name)}>
            {name}
          </a>
          {run && <RunBadge status={run.status} />}
        </>
      }
      about={
        <>
          <div>
            <Schedule {...task} />
            {nextMs !== null && (
              <>
                {" · next run "}
                <RelativeTime ms={nextMs} isDue />
              </>
            )}
          </div>
          {run === undefined ? (
            "No runs yet"
          ) : (
            <>
              Last run <RelativeTime ms={run.started_ms ?? run.due_ms} />
              {run.reason && `: ${run.reason}`}
            </>
          )}
        </>
      }
    >
      <RunButton task={task} about={`task-${id}`} />
    </Item>
  );
}
