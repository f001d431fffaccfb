import { useEffect, useState } from "preact/hooks";

import type { ACCEPTED_LOSSES_HEADER, DRY_RUN_PATH, Losses, NO_LOSSES } from "#shared/contract/dry-run.ts";
import { forcedIf, type ApiRequest } from "#shared/contract/native-request.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { call } from "#web/data/api-client.ts";

import type { FormValues } from "./form-fields.tsx";

// These constants are duplicates, because the dashboard imports only types from the API contract.
const DRY_RUN: typeof DRY_RUN_PATH = "/muster/v1/dry-run";
const ACCEPTED_LOSSES: typeof ACCEPTED_LOSSES_HEADER = "muster-accepted-losses";
const NONE: typeof NO_LOSSES = "none";

/** The dry run of each request, an error message, or null while they are pending. */
type Forecast = readonly Losses[] | string | null;

/** Dry-runs the requests to predict data loss, and repeats whenever they or `attempt` change. */
export function useForecast(requests: readonly ApiRequest[] | null, attempt: number): Forecast {
  const key = JSON.stringify([requests, attempt]);
  const [known, setKnown] = useState<{ readonly key: string; readonly forecast: Forecast } | null>(null);
  useEffect(() => {
    let isCurrent = true;
    const pending = (JSON.parse(key) as [typeof requests])[0]?.map((request) =>
      call<Losses>({ ...request, path: DRY_RUN + request.path }),
    );
    if (pending !== undefined)
      void Promise.all(pending)
        .catch(errorMessage)
        .then((forecast) => isCurrent && setKnown({ key, forecast }));
    return () => void (isCurrent = false);
  }, [key]);
  if (requests?.length === 0) return [];
  return known?.key === key ? known.forecast : null;
}

/** Sends the previewed request at `index`. The agent refuses it if it would lose something that the dialog did not list. */
export function callAsPreviewed(request: ApiRequest, filled: FormValues, index = 0): Promise<unknown> {
  const headers = { [ACCEPTED_LOSSES]: filled(`digest-${index}`) || NONE };
  return call(forcedIf(filled("force") !== "", request), { headers });
}

/** Lists the losses in a dialog's form. A loss that needs force adds the checkbox `force`, without which the form cannot be sent. */
export function LossList({ forecast }: { readonly forecast: Forecast }) {
  if (forecast === null) return <p class="muted">Checking what would be lost…</p>;
  if (typeof forecast === "string") return <p class="note warn">The dry run failed: {forecast}</p>;
  const losses = forecast.flatMap((one) => one.losses);
  return (
    <>
      {forecast.map(({ digest }, index) => (
        <input key={index} type="hidden" name={`digest-${index}`} value={digest} />
      ))}
      {losses.length > 0 && (
        <p class="muted">This changes the cluster {forecast.find(({ cluster }) => cluster)?.cluster}.</p>
      )}
      {[...new Set(losses.map(({ text }) => text))].map((text) => (
        <p key={text} class="note warn">
          {text}
        </p>
      ))}
      {losses.some((loss) => loss.needs_force) && (
        <label class="row">
          <input type="checkbox" name="force" required /> I accept this loss
        </label>
      )}
    </>
  );
}
