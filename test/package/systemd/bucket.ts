import { WEED } from "#test/support/seaweedfs-server.ts";

import type { SystemdHosts } from "./hosts.ts";

// An S3 store on the host h4, with the buckets `backups` and `empty`.

export const STORE = "h4";
export const ENDPOINT = "http://10.88.0.4:8333";
export const S3_SECRET = "bucket-secret-Jq7";
export const CURL = `curl -sSf --aws-sigv4 aws:amz:us-east-1:s3 --user tester:${S3_SECRET} -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD'`;

const IDENTITIES = JSON.stringify({
  identities: [
    { name: "tester", credentials: [{ accessKey: "tester", secretKey: S3_SECRET }], actions: ["Admin"] },
  ],
});

export async function startStore(hosts: SystemdHosts): Promise<void> {
  await hosts.put(STORE, WEED, "/srv");
  await hosts.run(
    STORE,
    `cd /srv; mkdir data; chmod +x weed; echo '${IDENTITIES}' >s3.json
    systemd-run --unit=store /srv/weed server -ip=10.88.0.4 -dir=/srv/data -master.telemetry=false -master.peers=none \\
      -master.volumeSizeLimitMB=256 -volume.max=48 -volume.minFreeSpace=0 -s3 -s3.port.iceberg=0 -s3.config=/srv/s3.json
    for path in backups empty backups/ready; do
      ${CURL} --retry 60 --retry-delay 1 --retry-all-errors -X PUT ${ENDPOINT}/$path
    done`,
  );
}

/** Replacements that make the manual's `muster recover` read from this store. */
export const FROM_STORE = {
  "https://s3.example.com": ENDPOINT,
  "our-backups": "backups",
  " --s3-region eu-central-1": "",
};

/** Retries a shell condition for up to three minutes, and prints the status if it never holds. */
export const until = (condition: string): string =>
  `until ${condition}; do [ $SECONDS -lt 180 ] || { muster status; journalctl -u muster -n 40 --no-pager; exit 1; }; sleep 0.5; done`;

export const joinsIn = (output: string): string[] => [
  ...(output.match(/(?<=^sudo )muster join .*$/gm) ?? []),
];
