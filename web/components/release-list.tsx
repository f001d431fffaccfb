import { useState } from "preact/hooks";

import { nativeRequest, type ResponseOf } from "#shared/contract/native-request.ts";
import { describeReleaseChanges, releaseStatusWords } from "#shared/contract/release-words.ts";
import type { Release } from "#shared/contract/releases.ts";
import type { ScalingGroupDetail } from "#shared/contract/scaling-groups.ts";
import { capitalize, count, formatList, type Tone } from "#web/data/formatting.ts";
import type { QueryResult } from "#web/data/query-hooks.ts";

import { Action, withLossPreview } from "./action-button.tsx";
import { Card, Item, Loaded } from "./page-layout.tsx";
import { Badge, RelativeTime, TextWithCode } from "./small-display-components.tsx";
import { imageLabel } from "./workload-fields.tsx";

const SHOWN_AT_FIRST = 5;
const TONES: Readonly<Record<Release["status"], Tone>> = {
  rolling_out: "busy",
  live: "good",
  failed: "bad",
  canceled: "quiet",
  rolled_back: "quiet",
  superseded: "quiet",
};
/** The fields whose entries are shown only by name, because their values are masked. */
const NAMED_ONLY: Readonly<Record<string, string>> = { env: "variable", params: "parameter", files: "file" };

/** A scaling group's releases. A group that Senlin's actions manage has none. */
export function Releases(props: {
  readonly group: ScalingGroupDetail;
  readonly query: QueryResult<ResponseOf<"GET /elastic-clusters/:id/releases">>;
}) {
  const { group, query } = props;
  const [isExpanded, setExpanded] = useState(false);
  if (query.value?.releases.length === 0) return null;
  return (
    <Card title="Releases">
      <Loaded read={query}>
        {({ releases }) => (
          <>
            <ul class="list">
              {releases.slice(0, isExpanded ? undefined : SHOWN_AT_FIRST).map((release) => (
                <ReleaseItem key={release.number} group={group} release={release} />
              ))}
            </ul>
            {releases.length > SHOWN_AT_FIRST && (
              <div class="row">
                <button type="button" aria-expanded={isExpanded} onClick={() => setExpanded(!isExpanded)}>
                  {isExpanded
                    ? "Show fewer"
                    : `Show ${count(releases.length - SHOWN_AT_FIRST, "older release")}`}
                </button>
              </div>
            )}
          </>
        )}
      </Loaded>
    </Card>
  );
}

function ReleaseItem({ group, release }: { readonly group: ScalingGroupDetail; readonly release: Release }) {
  const { number, status, image, by, at_ms: atMs, failure, not_restorable: obstacle } = release;
  const isCurrent = status === "rolling_out" || (status === "live" && !group.rollout);
  const wasLive = status !== "failed" && status !== "canceled";
  const id = `release-${number}`;
  return (
    <Item
      title={
        <>
          <span id={id}>Release {number}</span>
          <Badge tone={TONES[status]}>{capitalize(releaseStatusWords(release))}</Badge>
        </>
      }
      about={
        <>
          {[image && imageLabel(image), by].filter(Boolean).join(" · ")}
          {atMs !== null && (
            <>
              {" · "}
              <RelativeTime ms={atMs} />
            </>
          )}
          <div>{capitalize(changesOf(release).join("; "))}</div>
          {failure !== null && <div class="fault">{failure}</div>}
          {!isCurrent && obstacle !== null && (
            <div>
              This release <TextWithCode text={obstacle} />
            </div>
          )}
        </>
      }
    >
      {!isCurrent && obstacle === null && (
        <Action
          label={wasLive ? "Roll back" : "Try again"}
          needs="admin"
          about={id}
          ask={
            wasLive ? `Roll ${group.name} back to release ${number}?` : `Roll out release ${number} again?`
          }
          {...withLossPreview(() =>
            nativeRequest("POST /elastic-clusters/:id/rollback", { id: group.id, body: { to: number } }),
          )}
          done={`${group.name} runs release ${number} again`}
        >
          <p>
            The instances are replaced in batches, with the image, variables and resources of that release.
            Their number stays the same, and databases keep their data.
          </p>
        </Action>
      )}
    </Item>
  );
}

function changesOf(release: Release): string[] {
  const { cause, changes } = release;
  if (cause === "create" || !changes?.length) return describeReleaseChanges(release);
  const isIn = (map: string, field: string): boolean => field.startsWith(`${map}.`);
  const named = Object.entries(NAMED_ONLY).flatMap(([map, noun]) => {
    const names = changes.flatMap(({ field }) => (isIn(map, field) ? field.slice(map.length + 1) : []));
    return names.length === 0 ? [] : `${noun}${names.length === 1 ? "" : "s"} ${formatList(names)} changed`;
  });
  const others = changes.filter(({ field }) => !Object.keys(NAMED_ONLY).some((map) => isIn(map, field)));
  const texts = describeReleaseChanges({ ...release, changes: others.length === 0 ? null : others }, "→");
  return [...texts, ...named];
}
