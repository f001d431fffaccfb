import { useId, useState } from "preact/hooks";

import type { Issue } from "#shared/contract/issues-and-diagnostics.ts";
import { severityWord } from "#shared/contract/status-words.ts";
import { call, callApi } from "#web/data/api-client.ts";
import { linkTo, currentRoute } from "#web/data/hash-route.ts";
import { useStore } from "#web/data/observable-store.ts";
import { capitalize, count } from "#web/data/formatting.ts";
import { jobOf, waitForJob, failureOf } from "#web/data/notifications.ts";

import { Action } from "./action-button.tsx";
import { callAsPreviewed } from "./data-loss-preview.tsx";
import type { FormValues } from "./form-fields.tsx";
import { Badge, CopyableText, RelativeTime, TextWithCode } from "./small-display-components.tsx";

/** Issues of one kind collapse above this count, so that many failed hosts cannot hide a lost primary. */
const ISSUES_PER_KIND_MAX = 2;

/** Lists issues, each with the command that fixes it, and a button if the API can apply the fix. */
export function Issues({ issues, more = 0 }: { readonly issues: readonly Issue[]; readonly more?: number }) {
  if (issues.length === 0) return null;
  return (
    <section class="card" aria-label="Issues">
      <ul class="list issues">
        {[...Map.groupBy(issues, ({ kind }) => kind)].map(([kind, sameKind]) => (
          <IssueGroup key={kind} issues={sameKind} />
        ))}
      </ul>
      {more > 0 && <p class="muted">And {more} more.</p>}
    </section>
  );
}

function IssueGroup({ issues }: { readonly issues: readonly Issue[] }) {
  const [isOpen, setOpen] = useState(false);
  const shown = issues.length > ISSUES_PER_KIND_MAX ? 1 : ISSUES_PER_KIND_MAX;
  const rest = issues.slice(shown);
  const one = (issue: Issue) => <IssueItem key={issue.subject} {...issue} />;
  return (
    <>
      {issues.slice(0, shown).map(one)}
      {rest.length > 0 && (
        <li class="alike">
          <button type="button" class="plain" aria-expanded={isOpen} onClick={() => setOpen(!isOpen)}>
            {count(rest.length, "similar issue")}
          </button>
        </li>
      )}
      {isOpen && rest.map(one)}
    </>
  );
}

const SEVERITY_TONES = { critical: "bad", warning: "warn", advisory: "quiet" } as const;

function IssueItem(issue: Issue) {
  const { summary, since_ms, meaning, remedy, command, run_on, action } = issue;
  const severity = severityWord(issue);
  const id = useId();
  const title = <TextWithCode text={summary} />;
  const page = detailRouteOf(issue);
  const isCurrentPage = page?.[0] === useStore(currentRoute)[0];
  return (
    <li>
      <Badge tone={SEVERITY_TONES[severity]}>{capitalize(severity)}</Badge>
      <div class="grow">
        <p>
          <b id={id}>{page === null || isCurrentPage ? title : <a href={linkTo(...page)}>{title}</a>}</b>{" "}
          <span class="muted small">
            · <RelativeTime ms={since_ms} />
          </span>
        </p>
        <p class="muted">
          <TextWithCode text={meaning} />
        </p>
        <details>
          <summary aria-describedby={id}>What to do{run_on !== null && ` on ${run_on}`}</summary>
          <p>
            <TextWithCode text={remedy} />
          </p>
          <CopyableText text={command} what="the command" />
        </details>
      </div>
      {action && (
        // Keyed by command, so that an open confirmation dialog closes when the suggested fix changes.
        <Action
          key={command}
          label={action.label}
          needs={action.role}
          about={id}
          run={(filled) => runRemedy(action, filled)}
          done={action.done}
          {...(action.warning !== null && {
            kind: "danger",
            ask: `${action.label}?`,
            preview: () => action.calls,
          })}
        >
          <p>
            <TextWithCode text={action.warning ?? ""} />
          </p>
        </Action>
      )}
    </li>
  );
}

function detailRouteOf({ kind, subject, hosts: [host] }: Issue): readonly string[] | null {
  if (kind.startsWith("sharding_")) return ["databases"];
  if (subject === "") return null;
  if (kind.startsWith("database_")) return ["databases", subject.replace(/ on \S+$|:\d+$/, "")];
  if (kind.startsWith("instance_")) return ["instances", subject];
  if (kind.startsWith("elastic_")) return ["applications", subject];
  if (kind.startsWith("task_")) return ["tasks", subject];
  if (kind.startsWith("service_")) return ["services"];
  return host === undefined ? null : ["hosts", host];
}

/** Runs an issue's fix and returns the last response. The jobs of earlier calls are awaited. */
async function runRemedy(
  { calls, warning }: NonNullable<Issue["action"]>,
  filled: FormValues,
): Promise<unknown> {
  let response: unknown;
  for (const [at, request] of calls.entries()) {
    response = await (warning === null ? call(request) : callAsPreviewed(request, filled, at));
    if (at === calls.length - 1) break;
    const id = jobOf(response);
    const job = id === null ? null : await waitForJob(id);
    if (job !== null && job.status !== "success" && request.may_fail !== true)
      throw new Error(failureOf(job));
  }
  return response;
}

export function BackUpButton({ name, target = name }: { readonly name: string; readonly target?: string }) {
  const backUp = () => callApi("POST /databases/:node/backup", { node: target });
  return <Action label="Back up now" needs="operator" run={backUp} done={`${name} is backed up`} />;
}
