import { execFileSync } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { makeCertificate } from "#agent/api/tls/generate-certificate.ts";
import type { ReplicaCertificates } from "#agent/ports/database-engines.ts";

const DAY_MS = 86_400_000;

/** Creates a CA whose own issuer is unknown to everyone, as with a company's intermediate CA. */
export function intermediateCa(commonName = "database s") {
  const cwd = mkdtempSync(join(tmpdir(), "muster-ca-"));
  const request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";
  for (const rest of [
    "-subj /CN=root -keyout root.key -out root.pem",
    "-subj /CN=ca -keyout ca.key -out ca.pem -CA root.pem -CAkey root.key",
  ])
    execFileSync("openssl", `${request} ${rest}`.split(" "), { cwd, stdio: "ignore" });
  const [certificate = "", key = ""] = ["ca.pem", "ca.key"].map((name) =>
    readFileSync(join(cwd, name), "utf8"),
  );
  rmSync(cwd, { recursive: true });
  const issue: ReplicaCertificates["issue"] = (name) => {
    const validity = {
      notBefore: new Date(Date.now() - DAY_MS),
      notAfter: new Date(Date.now() + 90 * DAY_MS),
    };
    const names = { commonName: name, dnsNames: [], addresses: [] };
    return makeCertificate({
      ...names,
      ...validity,
      key: null,
      as: "database",
      issuer: { certificate, key },
    });
  };
  return { issue, tls: { ca: certificate, commonName } };
}
