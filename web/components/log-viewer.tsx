import { useState } from "preact/hooks";

import { nativeRequest } from "#shared/contract/native-request.ts";
import { plainOutput } from "#web/data/log-lines.ts";
import { useWatched } from "#web/data/query-hooks.ts";

import { useHasRole } from "./action-button.tsx";
import { Card, Loaded } from "./page-layout.tsx";
import { Output } from "./small-display-components.tsx";

interface Source {
  readonly label: string;
  readonly kind: "agent" | "database" | "instance";
  readonly name: string;
  readonly host: string;
}

/** Shows the last log lines of a selectable program. Administrators only, because logs may contain secrets. */
export function Log({ of }: { readonly of: readonly Source[] }) {
  const [chosen, choose] = useState("");
  const one = useHasRole("admin") ? (of.find(({ label }) => label === chosen) ?? of[0]) : undefined;
  // The agent recognizes a watchable URL by the order of its query parameters.
  const request =
    one &&
    nativeRequest("GET /logs/:name", {
      name: one.name,
      query: { kind: one.kind, host: one.host, lines: 100 },
    });
  const query = useWatched(request ?? null);
  if (one === undefined) return null;
  const choice = (
    <select aria-label="Log source" value={one.label} onChange={(event) => choose(event.currentTarget.value)}>
      {of.map(({ label }) => (
        <option key={label}>{label}</option>
      ))}
    </select>
  );
  return (
    <Card title="Log" aside={of.length > 1 ? choice : one.label}>
      <Loaded read={query}>
        {({ text }) => <Output text={plainOutput(text)} label={`Log of ${one.label}`} />}
      </Loaded>
    </Card>
  );
}
