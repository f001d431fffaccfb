import { mkdir, mkdtempDisposable, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { expect, test } from "vitest";

import { SiteCertificates } from "#agent/instances/balancers/site-certificates.ts";
import { certificateFileOf } from "#shared/scaling-groups/haproxy/site-frontends.ts";
import { emptyState } from "#shared/registry/empty-state.ts";
import type { Site } from "#shared/registry/queries/sites.ts";
import type { Secret } from "#shared/registry/records/secret.ts";
import { issueTestCertificate } from "#test/support/certificates.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";

const SITES = ["a", "b"].map(
  (id) => ({ id, https: { host: `${id}.test`, certificate: { secret: id } } }) as Site,
);

test("an unusable certificate affects only its own name, which keeps the one that it had", async () => {
  await using directory = await mkdtempDisposable(join(tmpdir(), "muster-sites-"));
  const [state, log] = [emptyState(), new RecordingLog()];
  const store = (name: string, text: string) => state.secrets.set(name, { ciphertext: btoa(text) } as Secret);
  for (const { id } of SITES) {
    const { certificate, key } = await issueTestCertificate({ name: id, hosts: [`${id}.test`] });
    store(id, certificate + key);
  }
  let refused: string | undefined;
  const loader = (open: (text: string) => string | null = (text) => text) =>
    new SiteCertificates(
      { registry: { state }, secrets: { open }, log, isRefused: async (pem) => pem === refused },
      { directory: directory.path },
    );
  const running = loader();
  const all = await running.of(SITES);

  refused = all.get("b.test")?.pem;
  expect([...(await loader().of(SITES)).keys()]).toEqual(["a.test"]);
  refused = undefined;

  store("a", "not a certificate");
  expect([...(await loader().of(SITES)).keys()]).toEqual(["b.test"]);
  expect(log.lines).toMatchObject([
    { fields: { name: "b.test", reason: "this host's HAProxy refuses it" } },
    { fields: { name: "a.test", reason: "it has no valid certificate in PEM" } },
  ]);
  expect(await running.of(SITES)).toEqual(all);
  // A site that changes to ACME has no new certificate yet.
  expect(await running.of(SITES.map((one) => ({ ...one, https: { host: one.https.host } })))).toEqual(all);

  await mkdir(join(directory.path, "host"));
  for (const [name, { pem }] of all)
    await writeFile(join(directory.path, "host", certificateFileOf(name)), pem);
  expect([await loader().of(SITES), await loader(() => null).of(SITES)]).toEqual([all, all]);
});
