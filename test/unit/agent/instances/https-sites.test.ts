import { mkdtempDisposable, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { expect, test } from "vitest";

import { HttpsSites } from "#agent/instances/balancers/https-sites.ts";
import { emptyState } from "#shared/registry/empty-state.ts";
import type { ElasticCluster } from "#shared/registry/records/elastic-cluster.ts";
import type { Secret } from "#shared/registry/records/secret.ts";
import { issueTestCertificate } from "#test/support/certificates.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";

const AT = { listen: "0.0.0.0", port: 443, address: "10.0.0.1" };

test("an unusable certificate affects only its own group, which keeps the one that it had", async () => {
  await using directory = await mkdtempDisposable(join(tmpdir(), "muster-sites-"));
  const [state, log] = [emptyState(), new RecordingLog()];
  const store = (name: string, text: string) => state.secrets.set(name, { ciphertext: btoa(text) } as Secret);
  for (const [index, name] of ["a", "b"].entries()) {
    const https = { host: `${name}.test`, certificate: { secret: name } };
    state.elasticClusters.set(name, { id: name, name, desiredState: { https } } as ElasticCluster);
    state.addresses.set(name, { name, port: 31_000 + index });
    const { certificate, key } = await issueTestCertificate({ name, hosts: [https.host] });
    store(name, certificate + key);
  }
  let refused: string | undefined;
  const filesOf = async (open: (text: string) => string | null = (text) => text) => {
    const sites = new HttpsSites(
      { registry: { state }, secrets: { open }, log, isRefused: async (pem) => pem === refused },
      { directory: directory.path },
    );
    return (await sites.setup(AT))?.files([], []) ?? {};
  };
  const files = await filesOf();

  refused = files["b.pem"];
  expect((await filesOf())["certificates.list"]).toBe("a.pem a.test\n");
  refused = undefined;

  store("a", "not a certificate");
  expect((await filesOf())["certificates.list"]).toBe("b.pem b.test\n");
  expect(log.lines).toMatchObject([
    { fields: { group: "b", reason: "this host's HAProxy refuses it" } },
    { fields: { group: "a", reason: "it has no valid certificate in PEM" } },
  ]);

  for (const [name, text] of Object.entries(files)) await writeFile(join(directory.path, name), text);
  expect([await filesOf(), await filesOf(() => null)]).toEqual([files, files]);
});
