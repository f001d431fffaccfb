import { useState } from "preact/hooks";

import type { LogPiece } from "#shared/contract/issues-and-diagnostics.ts";
import { NATIVE, path } from "#web/data/api-client.ts";
import { useWatchedAt } from "#web/data/query-hooks.ts";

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
  const url = one && NATIVE + path`/logs/${one.name}?kind=${one.kind}&host=${one.host}&lines=100`;
  const query = useWatchedAt<LogPiece>(url ?? null);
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
      <Loaded read={query}>{({ text }) => <Output text={text} label={`Log of ${one.label}`} />}</Loaded>
    </Card>
  );
}
