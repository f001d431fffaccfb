import type { Clock } from "#agent/ports/clock.ts";
import type { ReplicaCertificates } from "#agent/ports/database-engines.ts";
import type { Secrets } from "#agent/ports/database-logins.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { issuedValidityFrom } from "#shared/model/api-certificate.ts";
import { issuerOf } from "./cluster-ca.ts";
import { generateInChildProcess } from "./load-or-create-certificate.ts";

interface Deps {
  readonly registry: Pick<Registry, "state">;
  readonly secrets: Pick<Secrets, "open">;
  readonly clock: Pick<Clock, "now">;
}

export function replicaCertificates({ registry, secrets, clock }: Deps): ReplicaCertificates {
  return {
    async issue(commonName) {
      const issuer = issuerOf(registry.state.cluster?.authority, secrets);
      if (issuer === null)
        throw new Error("this host cannot issue a TLS certificate: it lacks the key of the cluster's CA");
      const { notBefore, notAfter } = issuedValidityFrom(clock.now());
      const validity = { notBefore: new Date(notBefore), notAfter: new Date(notAfter) };
      const names = { commonName, dnsNames: [], addresses: [] };
      return generateInChildProcess({ ...names, ...validity, key: null, as: "database", issuer });
    },
  };
}
