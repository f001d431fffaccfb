import { execFile } from "node:child_process";
import { mkdtempDisposable } from "node:fs/promises";
import { join } from "node:path";
import { promisify } from "node:util";

import { issueTestCertificate } from "#test/support/certificates.ts";
import { debianImages } from "#test/support/instances/oci-images.ts";

import type { SystemdHosts } from "./hosts.ts";
import { serveImages } from "./image-registry.ts";
import { NAMES } from "./wait-for-members.ts";

// The images, the certificate and the clients of the manual's Compose stack.

const SHOP = new URL("../../support/instances/shop.py", import.meta.url).pathname;

/** The name in the registry of each tag of the layout. */
export const SHOP_IMAGES = {
  nginx: "library/nginx:1.27",
  postgres: "library/postgres:15",
  1: "shop:1",
  2: "shop:2",
  broken: "shop:broken",
};

export const curlShop = (host: string): string =>
  `curl -sS -m 30 --cacert ca.pem --connect-to ::${host}: https://shop.example.com`;

/** Places orders through each host in turn, and prints how often each status came. */
const LOAD = `while [ ! -e stop ]; do for host in ${NAMES.join(" ")}; do
    ${curlShop("$host")} -X POST -o /dev/null -w '%{http_code}\\n' || true
  done; sleep 0.1; done | sort | uniq -c`;

/** Runs a registry with the stack's images on h1. */
export async function serveShopImages(hosts: SystemdHosts): Promise<void> {
  await using directory = await mkdtempDisposable("/var/tmp/muster-stack-");
  const script = `cp -r ${await debianImages()} layout
    umoci insert --image layout:python ${SHOP} /usr/local/bin/shop
    umoci config --image layout:python --config.user nobody --config.cmd shop --config.cmd serve
    for tag in 1 2 broken; do echo $tag >release; umoci insert --image layout:python --tag $tag release /release; done`;
  await promisify(execFile)("sh", ["-ec", script], { cwd: directory.path });
  await serveImages(hosts, join(directory.path, "layout"), SHOP_IMAGES);
}

/** Saves `files`, the site's certificate and its CA in /srv, on h1 and on the client h4. */
export async function saveShopFiles(
  hosts: SystemdHosts,
  files: Readonly<Record<string, string>>,
): Promise<void> {
  const issuer = await issueTestCertificate({ name: "ca", ca: true });
  const { certificate, key } = await issueTestCertificate({
    name: "shop",
    hosts: ["shop.example.com"],
    issuer,
  });
  const all = { "ca.pem": issuer.certificate, "shop.pem": certificate + key, ...files };
  for (const [name, text] of Object.entries(all))
    for (const host of ["h1", "h4"]) await hosts.run(host, `cat >/srv/${name} <<'END'\n${text}\nEND`);
}

/** Places orders from h4 during `work`. Returns a line for each status that came: its count, and the status. */
export async function statusesDuring(hosts: SystemdHosts, work: () => Promise<unknown>): Promise<string> {
  await hosts.run("h4", "rm -f /srv/stop");
  const statuses = hosts.run("h4", `cd /srv; ${LOAD}`);
  try {
    await work();
  } finally {
    await hosts.run("h4", "touch /srv/stop");
  }
  return (await statuses).trim();
}
