import { useEffect, useMemo, useState } from "preact/hooks";

import type { GroupLogQuery } from "#shared/contract/group-log.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { callApi } from "#web/data/api-client.ts";
import { formatList } from "#web/data/formatting.ts";
import { plainOutput, withOutput, type LogLine } from "#web/data/log-lines.ts";
import type { QueryResult } from "#web/data/query-hooks.ts";
import { whileVisible } from "#web/data/tab-coordination.ts";

import { useHasRole } from "./action-button.tsx";
import { Card, Loaded } from "./page-layout.tsx";
import { Output } from "./small-display-components.tsx";

const POLL_MS = 3000;
/** The pause while further output is waiting. */
const CATCH_UP_MS = 500;
const FIRST_LINES = 50;

/** Follows the output of a scaling group's instances, also of replaced ones. Administrators only, like `Log`. */
export function GroupLog({ id }: { readonly id: string }) {
  return useHasRole("admin") ? <FollowedLog id={id} /> : null;
}

function FollowedLog({ id }: { readonly id: string }) {
  const [chosen, choose] = useState("");
  const query = useGroupLog(id);
  const lines = query.value ?? [];
  const sources = [...new Set([...lines.map(({ source }) => source), ...(chosen === "" ? [] : [chosen])])];
  const text = useMemo(
    () =>
      lines
        .filter(({ source }) => chosen === "" || source === chosen)
        .map((line, at) => (
          <div key={at}>
            {chosen === "" && <span class="muted">{line.source} </span>}
            {plainOutput(line.text)}
          </div>
        )),
    [query.value, chosen],
  );
  const choice = (
    <select aria-label="Log source" value={chosen} onChange={(event) => choose(event.currentTarget.value)}>
      <option value="">All instances</option>
      {sources
        .toSorted((a, b) => a.localeCompare(b, "en", { numeric: true }))
        .map((source) => (
          <option key={source}>{source}</option>
        ))}
    </select>
  );
  return (
    <Card title="Log" aside={choice}>
      <Loaded read={query}>
        {() => <Output text={text.length > 0 && text} label="Log of the instances" />}
      </Loaded>
    </Card>
  );
}

/** Polls with a cursor, so that each line is sent once. A tab that becomes visible again starts with the last lines. */
function useGroupLog(id: string): QueryResult<readonly LogLine[]> {
  const [result, setResult] = useState<QueryResult<readonly LogLine[]>>({ value: null, error: null });
  useEffect(() => whileVisible((signal) => void follow(id, signal, setResult)), [id]);
  return result;
}

async function follow(
  id: string,
  signal: AbortSignal,
  show: (result: QueryResult<readonly LogLine[]>) => void,
): Promise<void> {
  let [lines, cursor]: [readonly LogLine[], string | undefined] = [[], undefined];
  while (!signal.aborted) {
    let [error, pauseMs]: [string | null, number] = [null, POLL_MS];
    try {
      const query: GroupLogQuery = { lines: FIRST_LINES, ...(cursor !== undefined && { cursor }) };
      const log = await callApi("GET /elastic-clusters/:id/logs", { id, query });
      for (const { name, text } of log.instances) lines = withOutput(lines, name, text);
      const unread = log.instances.filter((one) => one.error !== null);
      if (unread.length > 0)
        error = `the output of ${formatList(unread.map(({ name }) => name))} cannot be read: ${unread[0]?.error}`;
      [cursor, pauseMs] = [log.cursor, log.more ? CATCH_UP_MS : POLL_MS];
    } catch (failure) {
      error = errorMessage(failure);
    }
    if (!signal.aborted) show({ value: lines, error });
    await new Promise((resolve) => setTimeout(resolve, pauseMs));
  }
}
