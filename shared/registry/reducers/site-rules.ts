import type { Https } from "#shared/model/https.ts";
import { whySiteIsTaken } from "#shared/registry/queries/sites.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { refuse, type Refused } from "./result-types.ts";

/** Refuses a site whose secret is missing, or whose requests another site gets. */
export function validateSite(state: RegistryState, id: string, https: Https | undefined): Refused | null {
  if (https === undefined) return null;
  const secret = https.certificate?.secret;
  if (secret !== undefined && !state.secrets.has(secret))
    return refuse("not_found", { what: `the secret ${secret}` });
  const reason = whySiteIsTaken(state, id, https);
  return reason === null ? null : refuse("elastic_refused", { reason });
}
