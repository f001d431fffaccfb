import { issueTestCertificate } from "#test/support/certificates.ts";

import type { SystemdHosts } from "./hosts.ts";

interface PebbleOptions {
  readonly host: string;
  /** Where Pebble serves its directory. */
  readonly address: string;
  /** The address that its DNS server gives for every name. */
  readonly siteAddress: string;
  readonly certificateSeconds?: number;
}

export const pebbleDirectoryAt = (address: string): string => `https://${address}:14000/dir`;

/**
 * Starts Pebble, Let's Encrypt's test CA, as the unit `pebble`, and writes its root to /srv/ca.pem on that host.
 * Returns the certificate of its directory, for `acme.ca_file`.
 */
export async function startPebble(hosts: SystemdHosts, options: PebbleOptions): Promise<string> {
  const { host, address, siteAddress, certificateSeconds } = options;
  const { certificate, key } = await issueTestCertificate({ name: "pebble", hosts: [address, "127.0.0.1"] });
  const pebble = {
    listenAddress: new URL(pebbleDirectoryAt(address)).host,
    managementListenAddress: "127.0.0.1:15000",
    certificate: "/srv/pebble.pem",
    privateKey: "/srv/pebble.key",
    httpPort: 80,
    certificateValidityPeriod: certificateSeconds,
  };
  for (const program of ["pebble", "pebble-challtestsrv"])
    await hosts.put(host, `/usr/bin/${program}`, "/srv");
  await hosts.run(
    host,
    `cd /srv; chmod +x pebble pebble-challtestsrv
    echo '${certificate}' >pebble.pem; echo '${key}' >pebble.key; echo '${JSON.stringify({ pebble })}' >pebble.json
    systemd-run --quiet /srv/pebble-challtestsrv -dns01=127.0.0.1:8053 -management=127.0.0.1:8055 \\
      -defaultIPv4=${siteAddress} -defaultIPv6= -http01= -https01= -tlsalpn01=
    systemd-run --quiet --unit pebble -E PEBBLE_VA_NOSLEEP=1 -E PEBBLE_AUTHZREUSE=0 \\
      /srv/pebble -config /srv/pebble.json -dnsserver 127.0.0.1:8053 -strict
    curl -sf --retry 30 --retry-delay 1 --retry-all-errors --cacert pebble.pem https://127.0.0.1:15000/roots/0 >ca.pem`,
  );
  return certificate;
}
