import type { DocumentPath } from "#shared/contract/check-document.ts";
import { isWildcard, namesOf, type Https, type HttpsSpec } from "#shared/model/https.ts";
import { invalid } from "./draft.ts";
import { compact } from "./section.ts";

/**
 * Returns the stored form of a workload's `https`, and throws if it is invalid. A site keeps its `redirect` unless the
 * spec names it, so that no change opens port 80 by itself.
 */
export function defineSite(path: DocumentPath, spec: HttpsSpec, before: Https | undefined): Https {
  const given = longFormOf(spec);
  const { certificate } = given;
  const names = [...new Set(namesOf(given).map((name) => name.toLowerCase()))];
  const prefix = given.path?.replace(/\/$/, "");
  const isNew = before === undefined || certificate === undefined;
  const redirect = given.redirect ?? before?.redirect ?? (isNew || undefined);
  const https = {
    host: names.length === 1 ? names.join() : names,
    ...compact({ certificate }),
    ...(prefix && { path: prefix }),
    ...(redirect !== undefined && { redirect }),
  };
  const rule = certificate === undefined ? names.map(whyNoAcme).find((one) => one !== null) : undefined;
  if (rule !== undefined) throw invalid([...path, "https"], `needs a certificate, because ${rule}`);
  return https;
}

function longFormOf(spec: HttpsSpec): Https {
  if (typeof spec !== "string") return "host" in spec ? spec : { host: [...spec] };
  const [host = "", ...segments] = spec.split("/");
  return { host, path: `/${segments.join("/")}` };
}

function whyNoAcme(name: string): string | null {
  if (isWildcard(name)) return `muster cannot obtain one for the wildcard ${name}`;
  return /\.\d*[a-z][^.]*$/.test(name) ? null : `${name} is not a domain name`;
}
