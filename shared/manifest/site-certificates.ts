import { ACCEPT_TERMS_COMMAND, acmeSettingsOf, describeCa } from "#shared/acme/settings.ts";
import { groupOnPort } from "#shared/scaling-groups/effective-policies.ts";
import { formatNameList } from "#shared/lib/human-readable-format.ts";
import { HTTP_PORT, namesOf } from "#shared/model/https.ts";
import { acmeNamesOf } from "#shared/registry/queries/site-certificates.ts";
import { sitesOf } from "#shared/registry/queries/sites.ts";
import { invalid, type Draft } from "./draft.ts";

/** Throws if the manifest leaves a name that needs ACME beside a scaling group on port 80, where the CA validates it. */
export function requireChallengePort({ before, state }: Pick<Draft, "before" | "state">): void {
  const sites = sitesOf(state);
  const owner = sites.length === 0 ? undefined : groupOnPort(state, HTTP_PORT)?.name;
  if (owner === undefined) return;
  const known = acmeNamesOf(
    groupOnPort(before.registry, HTTP_PORT) === undefined ? [] : sitesOf(before.registry),
  );
  const name = [...acmeNamesOf(sites)].find((one) => !known.has(one));
  const site = sites.find(({ https }) => namesOf(https).some((one) => one === name));
  if (site === undefined) return;
  throw invalid(
    ["group" in site.target ? "scaling_groups" : "instances", site.name, "https"],
    `needs port ${HTTP_PORT} to obtain a certificate, but that is the port of scaling group ${owner}; change that port, or name a certificate`,
  );
}

/** A manifest's job does not wait for certificates, so its plan names the sites that lack one. */
export function certificateNotes({ state }: Pick<Draft, "state">): string[] {
  const missing = [...acmeNamesOf(sitesOf(state))].filter(
    (name) => !state.siteCertificates.get(name)?.issued,
  );
  if (missing.length === 0) return [];
  const settings = acmeSettingsOf(state);
  const next = settings.acceptsTerms
    ? `muster orders one from ${describeCa(settings)}; \`muster certificates\` shows the progress`
    : `To accept the terms of service of ${describeCa(settings)} and get one, run \`${ACCEPT_TERMS_COMMAND}\``;
  return [`HTTPS for ${formatNameList(missing)} has no certificate yet. ${next}.`];
}
