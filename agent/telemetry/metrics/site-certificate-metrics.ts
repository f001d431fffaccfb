import { Gauge, type Metric } from "prom-client";

import type { SiteCertificateStatus } from "#shared/acme/certificate-status.ts";

/** One series for each source, so that the number of series does not grow with the sites. */
export function siteCertificateMetrics(list: () => readonly SiteCertificateStatus[]): readonly Metric[] {
  return [
    new Gauge({
      name: "muster_site_certificate_expiry_timestamp_seconds",
      help: "When the first of the sites' certificates from each source expires, since the epoch.",
      labelNames: ["source"],
      registers: [],
      collect() {
        this.reset();
        for (const [source, all] of Map.groupBy(list(), ({ secret }) =>
          secret === null ? "acme" : "secret",
        )) {
          const first = all.reduce(
            (least, { expiresAt }) => Math.min(least, expiresAt ?? Infinity),
            Infinity,
          );
          if (first < Infinity) this.set({ source }, first / 1000);
        }
      },
    }),
  ];
}
