import { Type, type Static } from "typebox";

import { Nullable } from "#shared/model/nullable.ts";

/** The certificate of one host name. */
export const SiteCertificate = Type.Object({
  name: Type.String(),
  sites: Type.Array(Type.String(), { description: "The scaling groups and instances that serve the name." }),
  secret: Nullable(Type.String({ description: "The secret with the certificate; null if it is by ACME." })),
  state: Type.Enum(["valid", "expired", "missing"]),
  expires_at_ms: Nullable(Type.Number()),
  next_order_at_ms: Nullable(
    Type.Number({ description: "When the certificate is next ordered or renewed." }),
  ),
  problem: Nullable(Type.String({ description: "Why a certificate that is due has not been obtained." })),
  is_renewing: Type.Boolean({ description: "Whether a replacement is requested, and not finished yet." }),
  warnings: Type.Array(Type.String(), {
    description: "What a replacement after a leak could not revoke or deactivate.",
  }),
});
export type SiteCertificate = Static<typeof SiteCertificate>;

export const SiteCertificateList = Type.Object({ certificates: Type.Array(SiteCertificate) });

export const RenewalRequest = Nullable(
  Type.Object({
    revoke: Type.Optional(
      Type.Boolean({
        description: "Whether to revoke the former certificates for key compromise. Default: true.",
      }),
    ),
  }),
);

export const RequestedRenewal = Type.Object({
  names: Type.Array(Type.String(), { description: "The host names whose certificates are affected." }),
});
