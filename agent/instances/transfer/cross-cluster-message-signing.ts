import { createHmac, randomBytes, timingSafeEqual, X509Certificate } from "node:crypto";
// oxlint-disable-next-line no-restricted-imports -- reads the operator's file
import { open } from "node:fs/promises";

import { Type, type Static, type TSchema } from "typebox";
import { Value } from "typebox/value";

import { AppError } from "#shared/errors/app-error.ts";
import { decodeTextFile } from "#shared/lib/decode-text.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import type { TlsIdentity } from "./tls-identity.ts";

// Signed messages between clusters, in Ganeti's formats (design document "Moving instances between clusters"). A digest
// is the HMAC-SHA-1 of a salt and a text.

/**
 * Ganeti uses protocol version 0 and sends the output of OS export scripts. A different version makes both sides report
 * the incompatibility.
 */
const PROTOCOL = 100;
const GREETING = "Hi, I'm Ganeti";
const SIGNATURE = "X-Ganeti-Signature";
/** Anyone who can read jobs sees the signed messages, so a short secret could be brute-forced. */
const SECRET_CHARS_MIN = 20;
const SECRET_BYTES_MAX = 4096;
const OTHERS_MODE_MASK = 0o007;
/** Validity of a key name generated for an instance transfer, and the clock skew tolerated between clusters. */
const KEY_VALIDITY_MS = 86_400_000;

const Hex = Type.String({ pattern: "^[0-9a-f]{1,128}$" });
const Handshake = Type.Tuple([Type.Integer(), Hex, Hex]);
const KeyName = Type.Tuple([Type.String({ pattern: "^x509-\\d{1,12}-[0-9a-f]{16}$" }), Hex, Hex]);
const SignedEndpoint = Type.Tuple([
  Type.String({ minLength: 1, maxLength: 253 }),
  Type.Integer({ minimum: 1, maximum: 65_535 }),
  Hex,
  Hex,
  Hex,
]);

/** Where the receiving cluster listens for an instance. `magic` identifies the transfer. */
export interface TransferEndpoint {
  readonly host: string;
  readonly port: number;
  readonly magic: string;
}

/** The secret of clusters that may exchange instances. Failed checks throw `bad_request` in Ganeti's words. */
export class DomainSecret {
  readonly #secret: string;

  private constructor(secret: string) {
    this.#secret = secret;
  }

  /**
   * Reads the clusters' shared secret without caching, since it may change. Rejects with `path_error`, or
   * `change_refused` if none is configured.
   */
  static async read(path: string | null): Promise<DomainSecret> {
    if (path === null)
      throw new AppError("change_refused", {
        what: "move instances between clusters",
        reason:
          "this host has no domain secret; set ganeti.domain_secret to a file with a secret that both clusters share",
      });
    const refuse = (cause: string): AppError => new AppError("path_error", { path, cause });
    const { mode, text } = await contentOf(path).catch((error: unknown) => {
      throw refuse(errorMessage(error));
    });
    if ((mode & OTHERS_MODE_MASK) !== 0)
      throw refuse("the file is accessible to every user of this host; restrict it with `chmod o=`");
    const [secret = ""] = text.trim().split(/\s*[\r\n]\s*/);
    if (secret.length < SECRET_CHARS_MIN)
      throw refuse(`the secret on the file's first line must have at least ${SECRET_CHARS_MIN} characters`);
    return new DomainSecret(secret);
  }

  handshake(): Static<typeof Handshake> {
    return [PROTOCOL, ...this.#sign(`${PROTOCOL}:${GREETING}`)];
  }

  checkHandshake(given: unknown): void {
    const [version, digest, salt] = parse(Handshake, given, "Invalid handshake");
    if (!this.#isSigned(`${version}:${GREETING}`, digest, salt))
      throw badParameters(
        "Invalid handshake: Hash didn't match, clusters don't share the same domain secret",
      );
    if (version !== PROTOCOL)
      throw badParameters(
        `Invalid handshake: Clusters don't have the same remote import/export protocol (local=${PROTOCOL}, remote=${version})`,
      );
  }

  generateKeyName(nowMs: number): string {
    return `x509-${Math.floor(nowMs / 1000)}-${randomBytes(8).toString("hex")}`;
  }

  signName(name: string): Static<typeof KeyName> {
    return [name, ...this.#sign(name)];
  }

  verifyKeyName(given: unknown): string {
    const [name, digest, salt] = parse(KeyName, given, "Invalid data for X509 key name");
    if (!this.#isSigned(name, digest, salt)) throw badParameters("HMAC for X509 key name is wrong");
    return name;
  }

  async identityOf(name: string): Promise<TlsIdentity> {
    // Imported lazily: few clusters need the ASN.1 library, and it stays in memory once loaded.
    const { deriveTlsIdentity } = await import("./tls-identity.ts");
    const createdMs = Number(name.split("-")[1]) * 1000;
    const times = {
      from: new Date(createdMs - KEY_VALIDITY_MS),
      until: new Date(createdMs + KEY_VALIDITY_MS),
    };
    return deriveTlsIdentity(this.#secret, name, times);
  }

  signCertificate(cert: string): string {
    const [digest, salt] = this.#sign(cert);
    return `${SIGNATURE}: ${salt}/${digest}\n\n${cert}`;
  }

  verifyCertificate(given: string, nowMs: number): string {
    const [, salt = "", digest = ""] =
      /^X-Ganeti-Signature:\s*([0-9a-f]+)\/([0-9a-f]+)\s*$/im.exec(given) ?? [];
    let cert: X509Certificate;
    try {
      cert = new X509Certificate(given.slice(given.indexOf("-----BEGIN")));
    } catch {
      throw badParameters("Unable to load the X509 certificate of the other cluster");
    }
    const text = cert.toString();
    if (!this.#isSigned(text, digest, salt)) throw badParameters("X509 certificate signature is invalid");
    if (cert.validToDate.getTime() < nowMs)
      throw badParameters(
        "Certificate is expired: prepare the export again, and compare the clusters' clocks",
      );
    return text;
  }

  /** Signs the receiving cluster's endpoint once per disk, in Ganeti's per-disk format. */
  signEndpoints({ host, port, magic }: TransferEndpoint, count: number): Static<typeof SignedEndpoint>[] {
    return Array.from({ length: count }, (_, i) => [
      host,
      port,
      magic,
      ...this.#sign(`${i}:${host}:${port}:${magic}`),
    ]);
  }

  /** Verifies the receiving cluster's signed per-disk endpoints and returns the one that all disks must share. */
  verifyEndpoints(given: readonly unknown[]): TransferEndpoint {
    const endpoints = given.map((one, i) => {
      const [host, port, magic, digest, salt] = parse(SignedEndpoint, one, `Target info for disk ${i}`);
      if (!this.#isSigned(`${i}:${host}:${port}:${magic}`, digest, salt))
        throw badParameters(`Target info for disk ${i}: HMAC is wrong`);
      return { host, port, magic };
    });
    const [first] = endpoints;
    if (first === undefined || endpoints.some(({ magic }) => magic !== first.magic))
      throw badParameters("All disks of an instance must have the same destination");
    return first;
  }

  #sign(text: string): [digest: string, salt: string] {
    const salt = randomBytes(8).toString("hex");
    return [this.#digestOf(text, salt), salt];
  }

  #isSigned(text: string, digest: string, salt: string): boolean {
    const own = Buffer.from(this.#digestOf(text, salt));
    const given = Buffer.from(digest.toLowerCase());
    return own.length === given.length && timingSafeEqual(own, given);
  }

  #digestOf(text: string, salt: string): string {
    return createHmac("sha1", this.#secret).update(salt).update(text).digest("hex");
  }
}

async function contentOf(path: string): Promise<{ readonly mode: number; readonly text: string }> {
  await using file = await open(path, "r");
  const { mode, size } = await file.stat();
  if (size > SECRET_BYTES_MAX) throw new Error(`the file is larger than ${SECRET_BYTES_MAX} bytes`);
  return { mode, text: decodeTextFile(await file.readFile()) };
}

function parse<S extends TSchema>(schema: S, given: unknown, what: string): Static<S> {
  if (!Value.Check(schema, given))
    throw badParameters(`${what}: the value is malformed; pass it exactly as the other cluster returned it`);
  return given;
}

function badParameters(rule: string): AppError {
  return new AppError("bad_request", { field: "parameters", rule });
}
