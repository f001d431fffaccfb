import type { Issue } from "#shared/contract/issues.ts";
import type { ServiceCluster } from "#shared/contract/services.ts";
import { call, NATIVE, path } from "#web/data/api.ts";

import { Action } from "./action.tsx";
import { Badge, Copy, When } from "./marks.tsx";

/** What is wrong, each with its remedy: a button where the cluster can do it, and always the command. */
export function Issues({ issues, more = 0 }: { readonly issues: readonly Issue[]; readonly more?: number }) {
  if (issues.length === 0) return null;
  return (
    <section class="card" aria-label="What is wrong">
      <ul class="list issues">
        {issues.map((issue) => (
          <li key={`${issue.kind} ${issue.subject}`}>
            <Badge tone={issue.severity === "critical" ? "bad" : "warn"}>
              {issue.severity === "critical" ? "Critical" : "Warning"}
            </Badge>
            <div class="grow">
              <p>
                <b>{issue.summary}</b>{" "}
                <span class="muted small">
                  · <When ms={issue.since_ms} />
                </span>
              </p>
              <p class="muted">{issue.meaning}</p>
              <details>
                <summary>What to do</summary>
                <p>
                  {issue.remedy} {issue.run_on !== null && <span class="muted">(on {issue.run_on})</span>}
                </p>
                <Copy text={issue.command} what="the command" />
              </details>
            </div>
            <Remedy {...issue} />
          </li>
        ))}
      </ul>
      {more > 0 && <p class="muted">And {more} more.</p>}
    </section>
  );
}

/** Only what loses nothing is done by one click. */
function Remedy({ kind, subject }: Issue) {
  const offer = (label: string, done: string, run: () => Promise<unknown>) => (
    <Action needs="operator" {...{ label, done, run }} />
  );
  switch (kind) {
    case "host_drained":
      return offer("Put back in service", `${subject} is back in service`, () => setRole(subject, "regular"));
    case "database_not_backed_up":
      return offer("Back up now", `${subject} is backed up`, () => backUp(subject));
    case "instance_failing":
      return offer("Restart", `${subject} is restarted`, () =>
        call("POST", path`/2/instances/${subject}/reboot`),
      );
    case "elastic_degraded":
      return offer("Recover", `${subject} is being recovered`, () => actOnElastic(subject, { recover: {} }));
    case "service_disabled":
      return offer("Put back in use", `${subject} is back in use`, () => enableServices(subject));
    default:
      return null;
  }
}

export function setRole(host: string, role: "regular" | "drained"): Promise<unknown> {
  return call("PUT", path`/2/nodes/${host}/role?auto-promote=1`, role);
}

export function backUp(database: string): Promise<unknown> {
  return call("POST", NATIVE + path`/databases/${database}/backup`);
}

export function actOnElastic(cluster: string, action: object): Promise<unknown> {
  return call("POST", path`/clustering/v1/clusters/${cluster}/actions`, action);
}

async function enableServices(name: string): Promise<unknown> {
  const { clusters } = await call<{ clusters: ServiceCluster[] }>("GET", `${NATIVE}/service-clusters`);
  const [meant, other] = clusters.filter((one) => one.name === name && one.disabled);
  if (meant === undefined || other !== undefined) throw new Error("choose them on the page Services");
  return call("PATCH", `${NATIVE}/service-clusters/${meant.id}`, { disabled: false });
}
