import { Type, type Static } from "typebox";

import { SecretName } from "./instance-environment.ts";

export const HTTPS_PORT = 443;
/** The port of redirects and of ACME's HTTP-01 challenges. */
export const HTTP_PORT = 80;
const NAMES_MAX = 32;

const LABEL = "[A-Za-z0-9](?:[A-Za-z0-9-]{0,61}[A-Za-z0-9])?";
const NAME = `${LABEL}(?:\\.${LABEL})*`;
const WILDCARD = "(?:\\*\\.)?";
/** Excludes characters that would end a token in HAProxy's configuration. */
const PATH = "(?:/[A-Za-z0-9._~-]+){0,16}/?";
const closed = { additionalProperties: false };

const hostName = (pattern: string) =>
  Type.String({
    maxLength: 253,
    pattern: `^${pattern}$`,
    description: "a host name such as shop.example.com",
  });
const HostName = hostName(WILDCARD + NAME);
const HostNames = Type.Array(HostName, { minItems: 1, maxItems: NAMES_MAX });
const Certificate = Type.Object(
  { secret: SecretName },
  {
    ...closed,
    description:
      "The secret with the certificate chain and its private key, in PEM. Default: muster obtains one by ACME.",
  },
);

/** A site, as the registry stores it: names are in lower case, a list has several, and `path` has no final slash. */
export const Https = Type.Object(
  {
    host: Type.Union([HostName, HostNames], {
      description: "a host name such as shop.example.com or *.example.com, or a list of them",
    }),
    path: Type.Optional(
      Type.String({ maxLength: 255, pattern: `^(?=/)${PATH}$`, description: "a path prefix such as /api" }),
    ),
    certificate: Type.Optional(Certificate),
    redirect: Type.Optional(
      Type.Boolean({ description: "Whether port 80 redirects to the site. Default: true for a new site." }),
    ),
  },
  closed,
);
export type Https = Readonly<Static<typeof Https>>;

/** A site in a manifest or a request. */
export const HttpsSpec = Type.Union(
  [Type.String({ maxLength: 253, pattern: `^${WILDCARD}${NAME}${PATH}$` }), HostNames, Https],
  {
    description:
      "a host name such as shop.example.com or shop.example.com/api, a list of host names, or a map with host",
  },
);
export type HttpsSpec = Readonly<Static<typeof HttpsSpec>>;

export const namesOf = ({ host }: Pick<Https, "host">): readonly string[] => [host].flat();
export const isWildcard = (name: string): boolean => name.startsWith("*.");

/** Returns a name that requests for a site may have. */
export function sampleNameOf(https: Pick<Https, "host">): string {
  const names = namesOf(https);
  return names.find((name) => !isWildcard(name)) ?? (names[0] ?? "").replace("*", "www");
}
