import { Type, type Static } from "typebox";

import { SecretName } from "./instance-environment.ts";

export const HTTPS_SINCE = 5;
export const HTTPS_PORT = 443;

const LABEL = "[A-Za-z0-9](?:[A-Za-z0-9-]{0,61}[A-Za-z0-9])?";
const closed = { additionalProperties: false };

/** How the load balancers serve a scaling group on port 443. The registry stores `host` in lower case. */
export const Https = Type.Object(
  {
    host: Type.String({
      maxLength: 253,
      pattern: `^${LABEL}(?:\\.${LABEL})*$`,
      description: "a host name such as shop.example.com",
    }),
    certificate: Type.Object(
      { secret: SecretName },
      { ...closed, description: "The secret with the certificate chain and its private key, in PEM." },
    ),
  },
  { ...closed, description: "Serves the group on port 443 of the load balancers, under a host name." },
);
export type Https = Readonly<Static<typeof Https>>;
