import { useEffect, useState } from "preact/hooks";

import type { DRY_RUN_PATH, Losses } from "#shared/contract/dry-run.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { call } from "#web/data/api-client.ts";

/** Duplicates `DRY_RUN_PATH`, because the dashboard imports only types from the API contract. */
const DRY_RUN: typeof DRY_RUN_PATH = "/muster/v1/dry-run";

export interface ApiRequest {
  readonly method: string;
  readonly path: string;
  readonly body?: unknown;
}

/** The losses that a dry run predicts, its error message, or null while it is pending. */
type Forecast = Losses["losses"] | string | null;

/** Dry-runs the requests to predict data loss, and repeats whenever they change. */
export function useForecast(requests: readonly ApiRequest[] | null): Forecast {
  const key = JSON.stringify(requests);
  const [known, setKnown] = useState<{ readonly key: string; readonly forecast: Forecast } | null>(null);
  useEffect(() => {
    let isCurrent = true;
    const pending = (JSON.parse(key) as typeof requests)?.map(({ method, path, body }) =>
      call<Losses>(method, DRY_RUN + path, body),
    );
    if (pending !== undefined)
      void Promise.all(pending)
        .then((responses) => responses.flatMap(({ losses }) => losses), errorMessage)
        .then((forecast) => isCurrent && setKnown({ key, forecast }));
    return () => void (isCurrent = false);
  }, [key]);
  if (requests?.length === 0) return [];
  return known?.key === key ? known.forecast : null;
}

/** Lists the losses in a dialog's form. A loss that needs force adds the checkbox `force`, without which the form cannot be sent. */
export function LossList({ forecast }: { readonly forecast: Forecast }) {
  if (forecast === null) return <p class="muted">Checking what would be lost…</p>;
  if (typeof forecast === "string") return <p class="note warn">The dry run failed: {forecast}</p>;
  return (
    <>
      {[...new Set(forecast.map(({ text }) => text))].map((text) => (
        <p key={text} class="note warn">
          {text}
        </p>
      ))}
      {forecast.some((loss) => loss.needs_force) && (
        <label class="row">
          <input type="checkbox" name="force" required /> I accept this loss
        </label>
      )}
    </>
  );
}
