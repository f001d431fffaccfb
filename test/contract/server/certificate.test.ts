import { createPrivateKey, X509Certificate } from "node:crypto";
import { subscribe, unsubscribe } from "node:diagnostics_channel";
import { writeFileSync } from "node:fs";
import { mkdtemp, readdir, readFile, rm, stat, symlink, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterEach, beforeEach, describe, expect, test } from "vitest";

import { configuredApiNames, CertificateRenewer } from "#agent/api/tls/certificate-renewer.ts";
import {
  type CertificateOptions,
  ensureCertificate,
  type TlsIdentity,
} from "#agent/api/tls/load-or-create-certificate.ts";
import { makeCertificate } from "#agent/api/tls/generate-certificate.ts";
import { epochMs } from "#shared/lib/time.ts";
import { issueTestCertificate } from "#test/support/certificates.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { syncsDuring } from "#test/support/fsync-recorder.ts";

const DAY_MS = 86_400_000;
const NAMES = { certificate: "api-certificate.pem", key: "api-key.pem" } as const;

let directory: string;
beforeEach(async () => {
  directory = await mkdtemp(join(tmpdir(), "muster-certificate-"));
});
afterEach(() => rm(directory, { recursive: true }));

function ensure(changes: Partial<CertificateOptions> = {}): Promise<TlsIdentity> {
  return ensureCertificate({
    directory,
    hostname: "host-1.example",
    apiNames: ["10.0.0.9", "api.example"],
    addresses: ["10.0.0.1", "2001:db8::1", "fe80::1%eth0"],
    now: epochMs(Date.now()),
    ...changes,
  });
}

const pathOf = (which: keyof typeof NAMES): string => join(directory, NAMES[which]);

async function put(pair: Partial<TlsIdentity>): Promise<void> {
  for (const which of ["certificate", "key"] as const) {
    const text = pair[which];
    if (text !== undefined) await writeFile(pathOf(which), text);
  }
}

function keyMatches({ certificate, key }: TlsIdentity): boolean {
  return new X509Certificate(certificate).checkPrivateKey(createPrivateKey(key));
}

describe("the generated certificate", () => {
  test("is self-signed ECDSA P-256, valid ten years, for the host's names and addresses", async () => {
    const generated = await ensure();
    const x509 = new X509Certificate(generated.certificate);
    for (const name of ["host-1.example", "localhost", "api.example"])
      expect(x509.checkHost(name)).toBe(name);
    for (const address of ["127.0.0.1", "::1", "10.0.0.1", "2001:db8::1", "10.0.0.9"]) {
      expect(x509.checkIP(address)).toBe(address);
    }
    expect(x509.ca).toBe(false);
    expect(x509.publicKey.asymmetricKeyDetails?.namedCurve).toBe("prime256v1");
    expect(x509.verify(x509.publicKey)).toBe(true);
    expect(keyMatches(generated)).toBe(true);
    const days = (x509.validToDate.getTime() - Date.now()) / DAY_MS;
    expect(days).toBeGreaterThan(3650);
    expect(x509.validFromDate.getTime()).toBeLessThan(Date.now());
  });

  test("covers a hostname that exceeds the common name limit", async () => {
    const hostname = `${"a".repeat(60)}.${"b".repeat(60)}.example`;
    const { certificate } = await ensure({ hostname });
    expect(new X509Certificate(certificate).checkHost(hostname)).toBe(hostname);
  });

  test("has a 0600 key and is reused after a hostname change", async () => {
    const generated = await ensure();
    expect(((await stat(pathOf("key"))).mode & 0o777).toString(8)).toBe("600");
    expect(await ensure({ hostname: "other", addresses: [] })).toEqual(generated);
  });

  test("is fsynced before its rename, and made durable before the key", async () => {
    const synced = await syncsDuring(() => ensure());
    const size = async (name: string): Promise<number> => (await stat(join(directory, name))).size;
    const { certificate, key } = NAMES;
    expect(synced).toEqual([
      { path: join(directory, `${certificate}.new`), holds: await size(certificate) },
      { path: directory, holds: [certificate] },
      { path: join(directory, `${key}.new`), holds: await size(key) },
      { path: directory, holds: [certificate, key] },
    ]);
  });

  test("is regenerated if a crash left it without a key", async () => {
    const generated = await ensure();
    await rm(pathOf("key"));
    const again = await ensure();
    expect(again.key).not.toBe(generated.key);
    expect(keyMatches(again)).toBe(true);
  });

  test.each<[string, number, Partial<CertificateOptions>]>([
    ["it has expired", Date.UTC(2010, 0, 1), {}],
    ["it is not valid yet", Date.UTC(2099, 0, 1), {}],
    ["the API's address changes", Date.now(), { apiNames: ["10.0.0.7"] }],
    ["the API's name changes", Date.now(), { apiNames: ["new.example"] }],
  ])("is renewed for the same key when %s", async (_, madeAt, changes) => {
    const former = await makeCertificate({
      commonName: "host-1.example",
      dnsNames: ["api.example"],
      addresses: ["10.0.0.9"],
      notBefore: new Date(madeAt),
      notAfter: new Date(madeAt + 3654 * DAY_MS),
      key: null,
    });
    await put(former);
    const renewed = await ensure(changes);
    expect(renewed.key).toBe(former.key);
    expect(renewed.certificate).not.toBe(former.certificate);
    expect(keyMatches(renewed)).toBe(true);
    expect(await ensure(changes)).toEqual(renewed);
  });
});

describe("operator-provided certificate files", () => {
  test("are used even if expired or issued for other names", async () => {
    const own = await issueTestCertificate({ name: "elsewhere.example", from: -9, to: -1, keys: "rsa" });
    await put(own);
    expect(await ensure()).toEqual({ certificate: own.certificate, key: own.key });
  });

  test("may have a BOM and CRLF line endings", async () => {
    const generated = await ensure();
    for (const file of ["certificate", "key"] as const) {
      await writeFile(pathOf(file), `\uFEFF${generated[file].replaceAll("\n", "\r\n")}`);
    }
    expect(keyMatches(await ensure())).toBe(true);
  });

  test("are not overwritten if they appear during generation", async () => {
    const own = await issueTestCertificate({ name: "host-1.example" });
    const onChild = (): void => {
      unsubscribe("child_process", onChild);
      for (const which of ["certificate", "key"] as const) writeFileSync(pathOf(which), own[which]);
    };
    subscribe("child_process", onChild);
    expect(await ensure()).toEqual({ certificate: own.certificate, key: own.key });
    expect(await readFile(pathOf("key"), "utf8")).toBe(own.key);
  });

  test("are untouched if one is missing, and the error names it", async () => {
    const own = await issueTestCertificate({ name: "host-1.example" });
    for (const [there, missing] of [
      ["certificate", "key"],
      ["key", "certificate"],
    ] as const) {
      await put({ [there]: own[there] });
      await expect(ensure()).rejects.toThrow(
        `${pathOf(missing)}: the file is missing, but ${pathOf(there)} exists`,
      );
      expect(await readdir(directory)).toEqual([NAMES[there]]);
      expect(await readFile(pathOf(there), "utf8")).toBe(own[there]);
      await rm(pathOf(there));
    }
  });

  test("are untouched if they are dangling symlinks", async () => {
    for (const which of ["certificate", "key"] as const) await symlink("/nowhere/live.pem", pathOf(which));
    await expect(ensure()).rejects.toThrow("the target of this symbolic link does not exist");
    expect((await readdir(directory)).length).toBe(2);
  });

  test("are untouched and reported if mismatched or unparsable", async () => {
    await ensure();
    await put({ key: (await issueTestCertificate({ name: "other" })).key });
    await expect(ensure()).rejects.toThrow(`${pathOf("key")}: the key does not match`);
    await put({ key: "scribble" });
    await expect(ensure()).rejects.toThrow("cannot be read; remove both");
    expect(await readFile(pathOf("key"), "utf8")).toBe("scribble");
  });
});

describe("certificate reloading", () => {
  const clock = new FakeClock(Date.now());
  let log: RecordingLog;
  let served: TlsIdentity[];
  let renewer: CertificateRenewer;
  beforeEach(() => {
    log = new RecordingLog();
    served = [];
    const options = { directory, hostname: "host-1.example", apiNames: [], addresses: () => [] };
    renewer = new CertificateRenewer({ log, clock, serve: (tls) => served.push(tls) }, options);
  });
  afterEach(() => renewer[Symbol.dispose]());

  test("serves a replaced certificate and updates notAfter", async () => {
    expect(renewer.notAfter).toBeNull();
    await renewer.start();
    await renewer.reload();
    expect(served).toEqual([]);
    const own = await issueTestCertificate({ name: "host-1.example", to: 90 });
    await put(own);
    await renewer.reload();
    expect(served).toEqual([{ certificate: own.certificate, key: own.key }]);
    expect(renewer.notAfter).toBe(new X509Certificate(own.certificate).validToDate.getTime());
    expect(log.lines.filter(({ level }) => level !== "info")).toEqual([]);
  });

  test("keeps the current certificate and logs an error if the files are invalid", async () => {
    await renewer.start();
    await put({ certificate: "half a fi" });
    await renewer.reload();
    expect(served).toEqual([]);
    expect(log.lines).toMatchObject([{ level: "error", fields: { err: { kind: "path_error" } } }]);
    const own = await issueTestCertificate({ name: "host-1.example" });
    await put(own);
    await renewer.reload();
    expect(served).toHaveLength(1);
  });

  test("checks daily and warns about expiry", async () => {
    await put(await issueTestCertificate({ name: "host-1.example", to: 0.5 }));
    await renewer.start();
    expect(log.lines).toEqual([]);
    await clock.advance(DAY_MS);
    await expect.poll(() => log.lines).toHaveLength(1);
    expect(log.matching("api certificate is expired")).toMatchObject([
      { level: "warn", fields: { path: pathOf("certificate") } },
    ]);
  });
});

test("certificate names include listen and advertised addresses, but no wildcard or scoped ones", () => {
  const tcp = (scheme: "http" | "https", address: string) =>
    ({ type: "tcp", scheme, address, port: 1 }) as const;
  const listen = [
    ...["10.0.0.1", "0.0.0.0", "::", "0:0::0", "2001:db8::1", "fe80::1%eth0"].map((address) =>
      tcp("https", address),
    ),
    tcp("http", "10.0.0.2"),
    { type: "unix", path: "/run/s" } as const,
  ];
  const advertise = ["https://api.example.:9443", "https://[2001:db8::2]", "https://10.0.0.1:1"];
  expect(configuredApiNames({ listen, advertise })).toEqual([
    "10.0.0.1",
    "2001:db8::1",
    "api.example",
    "2001:db8::2",
  ]);
});
