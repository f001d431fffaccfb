import type { ComponentChildren } from "preact";

import type { Job as JobResponse, JobHead } from "#shared/contract/jobs.ts";
import { nativeRequest } from "#shared/contract/native-request.ts";
import { linkTo } from "#web/data/hash-route.ts";
import { useQuery } from "#web/data/query-hooks.ts";
import { capitalize, duration, percent, type Tone } from "#web/data/formatting.ts";
import { hasEnded } from "#web/data/notifications.ts";
import { Action } from "#web/components/action-button.tsx";
import { Card, Empty, Loaded, Page } from "#web/components/page-layout.tsx";
import { Badge, Output, RelativeTime } from "#web/components/small-display-components.tsx";
import { callApi } from "#web/data/api-client.ts";

const SHOWN_MAX = 50;
const BRIEF_MS_MAX = 1000;
const STATES: Readonly<Record<JobHead["status"], readonly [Tone, string]>> = {
  queued: ["quiet", "Queued"],
  waiting: ["quiet", "Waiting"],
  running: ["busy", "Running"],
  canceling: ["warn", "Canceling"],
  canceled: ["quiet", "Canceled"],
  success: ["good", "Done"],
  error: ["bad", "Failed"],
};

interface Span {
  readonly title: ComponentChildren;
  readonly about: ComponentChildren;
  readonly fromMs: number;
  /** End time of a span in the job timeline, or null while it is still running. */
  readonly toMs: number | null;
  readonly status: JobHead["status"];
}

/** Planning and registry writes are bookkeeping, unless they fail or hold the job up. */
function isWorthShowing({
  kind,
  error,
  began_at_ms,
  ended_at_ms,
}: NonNullable<JobResponse["times"]>[number]): boolean {
  const isBrief = ended_at_ms !== null && ended_at_ms - began_at_ms < BRIEF_MS_MAX;
  return !(isBrief && error === null && (kind === "plan" || kind === "commands"));
}

export function Jobs() {
  const query = useQuery(nativeRequest("GET /jobs"), ["jobs"]);
  return (
    <Page title="Jobs" about="Background operations, newest first.">
      <Loaded read={query}>
        {({ jobs }) =>
          jobs.length === 0 ? (
            <Empty icon="job" title="No jobs yet">
              Operations such as creating a database or starting an instance run as jobs.
            </Empty>
          ) : (
            <Timeline
              spans={jobs
                .filter((job, at) => !hasEnded(job) || at >= jobs.length - SHOWN_MAX)
                .toReversed()
                .map((job) => ({
                  title: <a href={linkTo("jobs", job.id)}>{job.title}</a>,
                  about: (
                    <>
                      {job.by} · <RelativeTime ms={job.received_at_ms} />
                    </>
                  ),
                  fromMs: job.received_at_ms,
                  toMs: job.ended_at_ms,
                  status: job.status,
                }))}
            />
          )
        }
      </Loaded>
    </Page>
  );
}

export function Job({ id }: { readonly id: string }) {
  const query = useQuery(nativeRequest("GET /jobs/:id", { id }), ["jobs"]);
  const job = query.value;
  return (
    <Page
      title={job?.title ?? `Job ${id}`}
      under={["Jobs", "jobs"]}
      badge={job && <Badge tone={STATES[job.status][0]}>{STATES[job.status][1]}</Badge>}
      about={
        job && (
          <>
            Job {job.id}, by {job.by}, <RelativeTime ms={job.received_at_ms} />
          </>
        )
      }
      actions={
        job &&
        !hasEnded(job) && (
          <Action
            label="Cancel job"
            kind="danger"
            needs="operator"
            ask={`Cancel job ${id}?`}
            run={() => callApi("DELETE /jobs/:id", { id })}
            done="Job cancellation requested"
          />
        )
      }
    >
      <Loaded read={query}>
        {({ operations, times = [], log }) => (
          <>
            {operations.map(
              ({ error }, at) =>
                error && (
                  <p key={at} class="note bad">
                    {capitalize(error.message)}
                  </p>
                ),
            )}
            {times.some(isWorthShowing) && (
              <Timeline
                spans={times
                  .filter(isWorthShowing)
                  .map(({ text, host, began_at_ms, ended_at_ms, error }) => ({
                    title: capitalize(text),
                    about: error?.message ?? host,
                    fromMs: began_at_ms,
                    toMs: ended_at_ms,
                    status: error !== null ? "error" : ended_at_ms === null ? "running" : "success",
                  }))}
              />
            )}
            {log.length > 0 && (
              <Card title="Log">
                <Output
                  label="Job log"
                  text={log
                    .map(({ at_ms, text }) => `${new Date(at_ms).toLocaleTimeString()}  ${text}`)
                    .join("\n")}
                />
              </Card>
            )}
          </>
        )}
      </Loaded>
    </Page>
  );
}

function Timeline({ spans }: { readonly spans: readonly Span[] }) {
  const endOf = ({ fromMs, toMs }: Span): number => Math.max(fromMs, toMs ?? Date.now());
  const first = Math.min(...spans.map(({ fromMs }) => fromMs));
  const last = Math.max(first + 1, ...spans.map(endOf));
  const shareOf = (ms: number): string => percent(ms / (last - first));
  return (
    <section class="card timeline" aria-label="Timeline">
      <p class="axis muted small">
        <span>{new Date(first).toLocaleString()}</span>
        <span>{duration(last - first)} later</span>
      </p>
      <ol class="list">
        {spans.map((span, at) => {
          const [tone, text] = STATES[span.status];
          const ms = endOf(span) - span.fromMs;
          return (
            <li key={at}>
              <div>
                <div class="strong">{span.title}</div>
                <div class="muted small">{span.about}</div>
              </div>
              <div class={`track ${tone}`}>
                <i style={{ left: shareOf(span.fromMs - first), width: shareOf(ms) }} />
              </div>
              <div class="row end">
                <span class="muted small">{duration(ms)}</span>
                <Badge tone={tone}>{text}</Badge>
              </div>
            </li>
          );
        })}
      </ol>
    </section>
  );
}
